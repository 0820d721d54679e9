-- `mesh.stage_under` gives every event its id and headers, alone and in a batch. Only the writes of a batch are set-based.
--
-- The events of an outside call that gave up get the header `ce-gaveup`, from which a recovery learns not to call again.
--
-- Starting a query costs more than running it for one row, so these functions use plain expressions of PL/pgSQL where they can.
-- A function in the language SQL is a query too, unless the planner inlines it. A function without settings relies on its caller's.

-- The planner does not inline a strict function that has `and` or `coalesce`. These two still return null for null.
alter function mesh.has_bad_escape called on null input;
alter function mesh.flow_id called on null input;

-- A regular expression with bounded repetitions takes several times as long.
create function mesh.is_hyphenated_uuid(spelled text) returns boolean language sql immutable
return spelled collate "C" like '________-____-____-____-____________' and translate(spelled, '0123456789abcdefABCDEF', '') = '----';

create or replace function mesh.parse_uuid(spelled text) returns uuid language plpgsql immutable strict
set search_path = pg_catalog, pg_temp as $$
begin
    if mesh.is_hyphenated_uuid(spelled) then
        return spelled::uuid;
    elsif starts_with(spelled, 'urn:uuid:') and mesh.is_hyphenated_uuid(substr(spelled, 10)) then
        return substr(spelled, 10)::uuid;
    elsif length(spelled) = 32 and spelled collate "C" ~ '^[0-9A-Fa-f]+$'
          or length(spelled) = 38 and spelled collate "C" like '{%}' and mesh.is_hyphenated_uuid(substr(spelled, 2, 36)) then
        return spelled::uuid;
    end if;
    return null;
end
$$;

create or replace function mesh.spellings(key text) returns text[] language sql immutable
return case when mesh.is_hyphenated_uuid(key) then array[key, lower(key), upper(key)] else array[key] end;

create or replace function mesh.derive_id(cause uuid, family text, emitter text, discriminator bytea) returns uuid
language plpgsql stable strict set search_path = pg_catalog, pg_temp as $$
declare
    bytes constant bytea := substr(uuid_send(cause), 1, 6) || sha256(
        int8send(length(family)::bigint) || convert_to(family, 'UTF8') || int8send(16::bigint) || uuid_send(cause)
        || int8send(length(emitter)::bigint) || convert_to(emitter, 'UTF8')
        || int8send(length(discriminator)::bigint) || discriminator);
begin
    return mesh.uuid_of(bytes, 8);
end
$$;

create function mesh.uuid_v7() returns uuid language plpgsql as $$
declare
    bytes constant bytea := substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3)
                            || substr(uuid_send(gen_random_uuid()), 7);
begin
    return mesh.uuid_of(bytes, 7);
end
$$;

create function mesh.occurrence_id(cause uuid, emitter text, ordinal integer) returns uuid language sql stable
return mesh.derive_id(cause, 'mesh.event.1', emitter, int4send(ordinal));
comment on function mesh.occurrence_id is 'The occurrence of an event. The ordinal counts the events of one cause and emitter from 0';

create function mesh.version_id(occurrence uuid, major integer) returns uuid language sql stable
return case when major > 1 then mesh.derive_id(occurrence, 'mesh.major.1', '', int2send(major::smallint)) else occurrence end;
comment on function mesh.version_id is 'The id of one major version of an occurrence';

create function mesh.seed_of(ticket jsonb) returns uuid language sql stable
return mesh.derive_id(coalesce(ticket ->> 'root', ticket ->> 'occurrence')::uuid, 'mesh.named.1',
                      concat(ticket ->> 'service', '/', ticket ->> 'subscriber'), 'seed');
comment on function mesh.seed_of is 'The seed from which the handler of a delivery or a request derives its own ids';

create or replace function mesh.next_occurrence(seed uuid, emitter text) returns uuid language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    first    constant uuid := mesh.occurrence_id(seed, emitter, 0);
    setting  constant text := 'mesh.published_' || right(first::text, 2);
    counters text collate "C" := coalesce(current_setting(setting, true), '');
    label    constant text := first || '=';
    ordinal  constant integer := nullif(split_part(split_part(counters, label, 2), ';', 1), '');
begin
    if ordinal is null then
        counters := set_config(setting, counters || label || '1;', true);
        return first;
    end if;
    counters := set_config(setting, replace(counters, label || ordinal, label || (ordinal + 1)), true);
    return mesh.occurrence_id(seed, emitter, ordinal);
end
$$;

create function mesh.is_header_token(value text) returns boolean language sql immutable
return coalesce(length(value) between 1 and 128 and value collate "C" !~ '[^!#$&-~]', false);
comment on function mesh.is_header_token is 'Whether a key or a context value is 1 to 128 visible ASCII characters without % and "';

create or replace function mesh.inherited_headers(cause jsonb) returns text[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    inherited jsonb;
    context   record;
    invalid   text;
begin
    select coalesce(jsonb_object_agg(name, value), '{}') into inherited
    from (select case when cause ? 'specversion' then 'ce-' else '' end || lower(name collate "C"),
                 case when cause ? 'specversion' then value #>> '{}'
                      else mesh.header_value(coalesce(value ->> 0, value #>> '{}')) end collate "C"
          from jsonb_each(cause) as _ (name, value)
          where name collate "C" ~* '^(ce-)?(ctx|duetime)') as header (name, value)
    where length(name) <= 23 and name ~ '^ce-ctx[a-z0-9]+$' and value <> ''
       or name = 'ce-duetime' and value ~ '^[0-9T:.Z-]{24}$';
    inherited := inherited || coalesce(nullif(current_setting('mesh.context', true), ''), '{}')::jsonb;

    select * into context from mesh.context_headers(inherited, null, false);
    if not context.is_valid then
        select min(substr(key, 7)) into invalid from jsonb_each_text(inherited - 'ce-duetime') where not mesh.is_header_token(value);
        perform mesh.refuse(coalesce('the context value `' || invalid || '` must be 1 to 128 visible ASCII characters without % and "',
                                     'the context may have at most 8 values, and 512 bytes of names and values'));
    end if;
    return context.headers;
end
$$;

create or replace function mesh.is_plain_body(body json) returns boolean language plpgsql stable strict
set search_path = pg_catalog, pg_temp as $$
declare
    spelled constant text collate "C" := body;
    pieces  text[];
    bare    text collate "C" := '';
begin
    -- At most four bytes a character in UTF-8, whatever the database's encoding.
    if length(spelled) > 15360 or not starts_with(spelled, '{') or strpos(spelled, E'\\') > 0 then
        return false;
    end if;
    -- Without escapes, every second piece lies outside the strings.
    pieces := string_to_array(spelled, '"');
    for place in 1 .. cardinality(pieces) by 2 loop
        bare := bare || pieces[place];
    end loop;
    if bare ~ 'null|[0-9][eE]|[0-9]{16}' or length(bare) - length(translate(bare, '[{', '')) > 32 then
        return false;
    end if;
    -- `jsonb` drops a repeated field, and with it some quotes.
    return cardinality(pieces) = cardinality(string_to_array(body::jsonb::text, '"'));
end
$$;

-- Lengths are checked apart, because a bounded repetition makes a regular expression slow.
create function mesh.event_problem(ticket jsonb, service text, event_type text, key text, body json, emitter text, revision integer)
returns text language plpgsql stable as $$
declare
    domain    constant text := split_part(event_type, '.', 1);
    -- The sidecar has checked the form of the types that a ticket lists. It is null if there is no list.
    is_listed constant boolean := ticket -> 'publishes' ? event_type;
begin
    if service is null then
        return 'this database belongs to no service yet: run `meshctl relay SERVICE migrate`';
    elsif ticket = 'false' then
        return 'mesh.claim has returned false in this transaction, so it must do nothing';
    elsif ticket = '"batch"' then
        return 'the transaction has several deliveries, so an event has no one cause: use mesh.apply';
    elsif (is_listed or event_type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
                        and length(domain) <= 32 and length(split_part(event_type, '.', 2)) <= 32) is not true then
        return format('the type %L is not of the form <domain>.<event>.v<major>', event_type);
    elsif domain <> service then
        return format('the service %s cannot publish an event of the domain %s', service, domain);
    elsif not is_listed then
        return format('%s is not in `publishes` of the subscriber %s', event_type, ticket ->> 'subscriber');
    elsif not mesh.is_header_token(key) then
        return format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "', left(key, 200));
    elsif (emitter collate "C" ~ '^[!#$&-?A-~]+(@[!#$&-~]+)?$' and length(split_part(emitter, '@', 1)) <= 128
           and length(emitter) - strpos(emitter, '@') <= 128) is not true then
        return format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200));
    elsif (revision between 0 and 65535) is not true then
        return format('bad revision %L: it must be 0 to 65535', revision);
    elsif body is null then
        return 'the body is not one JSON object';
    elsif not mesh.is_plain_body(body) then
        return mesh.body_problem(body);
    end if;
    return null;
end
$$;

create or replace function mesh.stage_under(ticket jsonb, ordinal integer, event_type text, key text, body json, cause jsonb,
                                            inout emitter text, revision integer, due_at timestamptz, delay interval,
                                            out id uuid, out flow uuid, out caused_by uuid, out bucket integer, out headers text)
language plpgsql as $$
declare
    is_request  constant boolean := coalesce(ticket ? 'root', false);
    parts       constant text[] := string_to_array(event_type, '.');
    service     text := ticket ->> 'service';
    major       integer;
    problem     text;
    occurrence  uuid;
    hops        integer;
    traceparent text;
    lines       text[];
    inherited   text[];
    pair        text[];
    previous    timestamptz;
    is_first    boolean;
    setting     text;
begin
    if service is null then
        service := (select name from mesh.service);
    elsif emitter = 'sql' then
        emitter := ticket ->> 'emitter';
    end if;
    problem := mesh.event_problem(ticket, service, event_type, key, body, emitter, revision);
    -- In a delivery, the ticket has said what may be published.
    if problem is null and ordinal is null then
        problem := mesh.declaration_problem(
            event_type, case when ticket is null or is_request then split_part(emitter, '@', 1) end, body);
    end if;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;

    major := substr(parts[3], 2);
    emitter := service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end;
    if is_request then
        -- As in Rust, the first published event has the request's own id, and causes the later ones.
        caused_by := ticket ->> 'id';
        occurrence := ticket ->> 'root';
        flow := coalesce((ticket ->> 'flow')::uuid, mesh.flow_id(key));
        if flow = '00000000-0000-0000-0000-000000000000' then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := (caused_by is not null)::integer;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif ticket is not null then
        caused_by := ticket ->> 'id';
        occurrence := ticket ->> 'occurrence';
        flow := ticket ->> 'flow';
        hops := (ticket ->> 'hops')::integer + 1;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif cause is not null then
        select c.id, c.occurrence, c.flow, c.hops + 1, c.traceparent into caused_by, occurrence, flow, hops, traceparent
        from mesh.read_cause(cause) c;
    else
        select l.occurrence, l.flow, l.hops into occurrence, flow, hops from mesh.lineage(key, null, emitter) l;
    end if;
    if current_setting('mesh.context', true) <> '' or cause::text collate "C" ~* '"(ce-)?(ctx|duetime)' then
        foreach pair slice 1 in array coalesce(mesh.inherited_headers(cause), '{{ce-duetime,null}}') loop
            if pair[1] = 'ce-duetime' and due_at is not null then
                previous := pair[2];
            elsif pair[2] is not null then
                inherited := inherited || array[pair];
            end if;
        end loop;
    end if;
    if caused_by is not null then
        -- A flow in which time passes is recurring, and no loop.
        if delay > '0' or date_trunc('milliseconds', due_at) > coalesce(previous, '-infinity') then
            hops := 1;
        elsif hops > 32 then
            perform mesh.refuse(format('the event would be %s hops from the start of its flow, at most 32 are allowed', hops));
        end if;
    end if;
    if ordinal is not null then
        occurrence := mesh.occurrence_id(occurrence, split_part(emitter, '@', 1), ordinal);
    elsif caused_by is not null or is_request then
        occurrence := mesh.next_occurrence(occurrence, split_part(emitter, '@', 1));
    end if;
    is_first := is_request and caused_by is null and due_at is null and delay is null;
    if is_first then
        occurrence := ticket ->> 'root';
    end if;
    id := mesh.version_id(occurrence, major);
    bucket := mesh.bucket(key);

    lines := array[['ce-specversion', '1.0'], ['ce-id', id::text], ['ce-source', 'urn:mesh:' || service],
                   ['ce-type', event_type], ['ce-subject', key], ['ce-datacontenttype', 'application/json'],
                   ['content-type', 'application/json'],
                   ['ce-dataschema', format('urn:mesh:schema:%s.%s:%s:%s', parts[1], parts[2], major, revision)],
                   ['ce-correlationid', flow::text], ['ce-partitionkey', key], ['ce-emitter', emitter], ['mesh-hops', hops::text]]
             || case when caused_by is not null then array[['ce-causationid', caused_by::text]] end
             || case when major > 1 then array[['ce-occurrenceid', occurrence::text]] end
             || case when traceparent is not null then array[['ce-traceparent', traceparent]] end
             || case when ticket ? 'gave_up' then array[['ce-gaveup', ticket ->> 'gave_up']] end
             || inherited;
    if due_at is not null then
        lines := lines || array[['ce-duetime', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')]];
    end if;
    if due_at is not null or delay is not null then
        lines := lines || array[['ce-scheduled', 'true']];
    end if;
    if is_first then
        lines := lines || case when ticket ? 'digest' then array[['ce-requestdigest', ticket ->> 'digest']] end;
        if ordinal is null then
            setting := set_config('mesh.delivery', (ticket || jsonb_build_object('id', id))::text, true);
        end if;
    end if;
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    headers := array_to_json(lines);
end
$$;
comment on function mesh.stage_under is 'Gives an event its id and headers. Only a batch passes an ordinal, and checks the declarations itself';

-- An effect as a library sends it.
create type mesh.sent_effect as (
    "do" text, type text, revision integer, key text, data json, older json, context jsonb, delay_ms numeric, due_at timestamptz,
    event text, starts_flow boolean
);

-- `first_key` is the key of the first event that the delivery or request has published.
create function mesh.stage_effect(place bigint, ticket jsonb, ordinal integer, sent mesh.sent_effect, first_key text)
returns mesh.effect language plpgsql as $$
declare
    context  text;
    delay    interval;
    due      timestamptz;
    staged   record;
    newest   mesh.staged;
    versions mesh.staged[];
begin
    if ticket = 'false' then
        perform mesh.refuse('a delivery that mesh.claim_all has not claimed can have no effects');
    elsif sent.starts_flow and sent."do" <> 'publish' then
        perform mesh.refuse('only `publish` can have `starts_flow`');
    elsif sent."do" = 'cancel' then
        return row(place, sent."do", sent.event, sent.key, null, null, null, null, null, true)::mesh.effect;
    elsif sent."do" = 'publish' and num_nonnulls(sent.delay_ms, sent.due_at) = 0 then
        due := null;
    elsif sent."do" = 'schedule' and num_nonnulls(sent.delay_ms, sent.due_at) = 1
          and coalesce(sent.delay_ms between 0 and 3e13, sent.due_at between '0001-01-01Z' and '9999-12-31Z') then
        delay := make_interval(secs => sent.delay_ms / 1000);
        -- When a lost delivery is repeated, a delay counts from its original time.
        due := coalesce(sent.due_at, coalesce((ticket #>> '{redo,time}')::timestamptz, clock_timestamp()) + delay);
    else
        perform mesh.refuse('an effect is `publish`, `cancel`, or `schedule` with a `delay_ms` from 0 or a `due_at`');
    end if;

    if sent.context is not null then
        context := coalesce(current_setting('mesh.context', true), '');
        perform mesh.set_context(added.key, added.value) from jsonb_each_text(sent.context) as added;
    end if;
    staged := mesh.stage_under(ticket, ordinal, sent.type, sent.key, sent.data, null, 'sql', coalesce(sent.revision, 1), sent.due_at, delay);
    if sent.context is not null then
        context := set_config('mesh.context', context, true);
    end if;

    newest := row(staged.id, sent.type, sent.key, staged.bucket, staged.headers, sent.data::text)::mesh.staged;
    if sent.starts_flow then
        -- A request that continues no flow is in that of its first event.
        newest.headers := mesh.in_own_flow(newest.headers, sent.key, coalesce((ticket ->> 'flow')::uuid, mesh.flow_id(first_key)));
        staged.flow := mesh.flow_id(sent.key);
    end if;
    if sent.older is not null then
        versions := array(select mesh.older_version(ticket, newest, older) from json_array_elements(sent.older) as older);
    end if;
    return row(place, sent."do", split_part(sent.type, '.', 1) || '.' || split_part(sent.type, '.', 2), sent.key, versions || newest,
               due, staged.flow, staged.caused_by, staged.emitter, true)::mesh.effect;
end
$$;
comment on function mesh.stage_effect is 'Checks one effect of a library, and gives each version of its event an id and headers';

create or replace function mesh.stage_effects(tickets jsonb[], members json[]) returns mesh.effect[] language plpgsql as $$
declare
    is_declared constant boolean := exists (select from mesh.declaration where paused_until is null or paused_until < now());
    listed      record;
    place       bigint;
    ticket      jsonb;
    ordinal     integer;
    first_event mesh.staged;
    -- The emitter and the type that were last found in the declarations.
    declared    text[];
    effect      mesh.effect;
    effects     mesh.effect[] := '{}';
begin
    for listed in
        select member.place, outcome.flow, unnest(outcome.effects) as sent
        from unnest(members) with ordinality as member (json, place),
             json_to_record(member.json) as outcome (flow text, effects mesh.sent_effect[])
    loop
        if place is distinct from listed.place then
            place := listed.place;
            ticket := tickets[place];
            ordinal := 0;
            first_event := null;
            if listed.flow is not null and ticket ? 'root' then
                ticket := ticket || jsonb_build_object('flow', mesh.flow_id(listed.flow));
            end if;
        elsif first_event.id is not null and not ticket ? 'id' then
            -- A request's first event causes the later ones.
            ticket := ticket || jsonb_build_object('id', first_event.id);
        end if;

        effect := mesh.stage_effect(place, ticket, ordinal, listed.sent, first_event.key);
        if effect.action = 'cancel' then
            effect.is_valid := effect.event collate "C" ~ '^[a-z0-9_]+[.][a-z0-9_]+$' and mesh.is_header_token(effect.key)
                and (not is_declared or exists (select from mesh.declared_event where starts_with(event_type, effect.event || '.')));
        else
            ordinal := ordinal + 1;
            if is_declared and ticket ? 'root' and declared is distinct from array[ticket ->> 'emitter', (listed.sent).type] then
                effect.is_valid := exists (select from mesh.declared_event
                                           where event_type = (listed.sent).type and ticket ->> 'emitter' = any (emitters));
                declared := case when effect.is_valid then array[ticket ->> 'emitter', (listed.sent).type] end;
            end if;
        end if;
        if effect.action = 'publish' and first_event.id is null then
            first_event := effect.versions[cardinality(effect.versions)];
        end if;
        effects := array_append(effects, effect);
    end loop;
    return effects;
end
$$;
comment on function mesh.stage_effects is 'Stages the effects of all members of a batch, in their order';
comment on function mesh.effects_of is 'Unused, except by a batch that is running during the upgrade from 0.3.0';
comment on function mesh.first_event is 'Unused, except by a batch that is running during the upgrade from 0.3.0';

create or replace function mesh.insert_staged(events mesh.staged[]) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    first    constant mesh.staged := events[1];
    versions jsonb;
    bumped   bigint;
begin
    -- A key's row is locked before `seq` is drawn, so that for one key the order of `seq` is the order of commits.
    if cardinality(events) = 1 then
        insert into mesh.key_version as k (partition_key, version) values (first.key, 1)
        on conflict (partition_key) do update set version = k.version + 1
        returning version into bumped;
        insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
        values (first.bucket / 4, first.id, 'evt.' || first.event_type || '.' || first.bucket, first.event_type, first.key, bumped,
                first.headers, convert_to(first.body, 'UTF8'));
        return;
    end if;
    with bumped as (
        insert into mesh.key_version as k (partition_key, version)
        select e.key, count(*) from unnest(events) e group by e.key order by e.key
        on conflict (partition_key) do update set version = k.version + excluded.version
        returning partition_key, version
    )
    select jsonb_object_agg(partition_key, version) into versions from bumped;
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    select e.bucket / 4, e.id, 'evt.' || e.event_type || '.' || e.bucket, e.event_type, e.key,
           (versions -> e.key)::bigint + 1 - row_number() over (partition by e.key collate "C" order by e.ordinality desc),
           e.headers, convert_to(e.body, 'UTF8')
    from unnest(events) with ordinality e
    order by e.ordinality;
end
$$;

create or replace function mesh.apply(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    current    constant text := coalesce(current_setting('mesh.delivery', true), '');
    ticket     constant jsonb := nullif(current, '');
    is_request constant boolean := ticket ? 'root';
    tickets    constant text[] := case when is_request then array[current]
                                       else string_to_array(current_setting('mesh.deliveries', true), chr(10)) end;
    is_held    boolean;
    own        jsonb;
    place      bigint;
    ordinal    integer;
    checked    text;
    schema     jsonb;
    problem    text;
    outcome    json;
    lists      json;
    listed     record;
    effect     mesh.effect;
    version    mesh.staged;
    events     mesh.staged[];
    guard      refcursor := 'mesh_awaits_apply';
    setting    text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or the reply has a NUL character or a lone surrogate in a string');
    end if;
    outcome := work;
    lists := outcome -> 'effects';
    if (json_typeof(lists) = 'array' and json_array_length(lists) = nullif(cardinality(tickets), 0)) is not true then
        raise exception 'mesh.apply: call it once after mesh.claim_all or mesh.claim_request, in the same transaction, with one list '
                        'of `effects` for each delivery' using errcode = 'object_not_in_prerequisite_state';
    end if;

    for listed in
        select list.place, json_populate_recordset(null::mesh.sent_effect, list.json) as sent
        from json_array_elements(lists) with ordinality as list (json, place)
    loop
        -- Only in a batch can no trigger publish, so that the events can be counted here. A request's ticket gains its first event.
        if cardinality(tickets) = 1 then
            own := current_setting('mesh.delivery');
        elsif place is distinct from listed.place then
            place := listed.place;
            own := tickets[place];
            ordinal := 0;
        end if;
        effect := mesh.stage_effect(listed.place, own, ordinal, listed.sent, (events[1]).key);
        if effect.action = 'cancel' then
            perform mesh.cancel_scheduled(effect.event, effect.key);
            continue;
        end if;
        if ordinal is not null then
            ordinal := ordinal + 1;
            if checked is distinct from (listed.sent).type then
                checked := (listed.sent).type;
                select e.schema into schema from mesh.declaration d, mesh.declared_event e
                where e.event_type = checked and (d.paused_until is null or d.paused_until < now());
            end if;
            problem := mesh.schema_problem((listed.sent).data::jsonb, schema, 'body');
            if problem is not null then
                perform mesh.refuse('the schema of ' || checked || ' refuses this body: ' || problem);
            end if;
        end if;
        if effect.action = 'schedule' then
            perform mesh.schedule_staged(effect.versions, effect.due, effect.flow, effect.caused_by, effect.emitter);
            continue;
        end if;
        if is_held is null then
            is_held := exists (select from mesh.held_event);
        end if;
        foreach version in array effect.versions loop
            if not is_held or not mesh.settle_held(version) then
                events := array_append(events, version);
            end if;
        end loop;
    end loop;
    if events is not null then
        perform mesh.insert_staged(events);
    end if;

    if ticket ? 'outer' then
        setting := set_config('mesh.delivery', ticket ->> 'outer', true);
        if ticket ->> 'outer' <> '' then
            return '{"commit":true}';
        end if;
    elsif is_request then
        -- A trigger may have published the first event.
        perform mesh.finish_request(ticket, outcome -> 'reply', coalesce((ticket ->> 'id')::uuid, (events[1]).id));
    else
        setting := set_config('mesh.deliveries', '', true);
        if ticket ? 'redo' then
            perform mesh.finish_redo(ticket);
        elsif ticket ? 'rehearsal' then
            return json_build_object('commit', false, 'answer', json_build_object('events', mesh.finish_rehearsal(ticket)));
        end if;
    end if;
    if 'false' <> any (tickets) then
        close guard;
    end if;
    return '{"commit":true}';
end
$$;

create or replace function mesh.apply_batch(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    tickets constant jsonb[] := string_to_array(nullif(current_setting('mesh.deliveries', true), ''), chr(10))::jsonb[];
    first   constant jsonb := (array_remove(tickets, 'false'))[1];
    members json[];
    effects mesh.effect[];
    kinds   record;
    setting text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or a reply has a NUL character or a lone surrogate in a string');
    end if;
    members := array(select json_array_elements(work::json));
    if (cardinality(members) = cardinality(tickets) or cardinality(members) < cardinality(tickets) and first ?| '{batch,root}')
       is not true or first ?| '{letter,reset,redo,rehearsal}' then
        raise exception 'mesh.apply_batch: call it once after mesh.claim_all or mesh.claim_requests, in the same transaction, with an '
                        'object for each member of the batch' using errcode = 'object_not_in_prerequisite_state';
    end if;

    effects := mesh.stage_effects(tickets, members);
    select bool_or(e.is_valid is not true or exists (select from mesh.held_event h where h.partition_key = e.key offset 0)) as is_refused,
           bool_or(e.action = 'publish') as publishes, bool_or(e.action <> 'publish') as schedules
    into kinds from unnest(effects) e;
    if kinds.is_refused then
        perform mesh.refuse('an effect of the batch is invalid, or its key is held: run each member alone');
    end if;
    if kinds.schedules then
        perform mesh.apply_schedules(effects);
    end if;
    if kinds.publishes then
        perform mesh.insert_staged(array(
            select v from unnest(effects) with ordinality e, lateral unnest(e.versions) v where e.action = 'publish'));
    end if;

    if first ? 'root' then
        perform mesh.finish_requests(tickets, members, effects);
    elsif cardinality(members) < cardinality(tickets) then
        delete from mesh.inbox i using unnest(tickets[cardinality(members) + 1:]) as ticket
        where i.event_id = (ticket ->> 'occurrence')::uuid and i.subscriber = ticket ->> 'subscriber';
    end if;
    if first ? 'step' then
        perform mesh.save_sagas(tickets, array(select member -> 'saga' from unnest(members) as member));
    end if;

    setting := set_config('mesh.deliveries', '', true);
    if first is not null then
        execute 'close mesh_awaits_apply';
    end if;
    return 'null';
end
$$;

-- The remaining functions are as before, except that they call the ones above for their ids and their insert.

create or replace function mesh.publish(event_type text, key text, body json, cause jsonb default null, emitter text default 'sql',
                                        revision integer default 1)
returns uuid language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
#variable_conflict use_variable
declare
    staged record := mesh.stage(event_type, key, body, cause, emitter, revision, null, null);
    held   mesh.held_event;
begin
    if exists (select from mesh.held_event h
               join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
               where h.partition_key = key and (d.state <> 'discarded' or h.event_id = staged.id)) then
        delete from mesh.held_event h using mesh.dead_letter d
        where d.event_id = h.letter_event_id and d.subscriber = h.subscriber and d.state <> 'discarded'
          and (h.event_id, h.event_type, h.partition_key) = (staged.id, publish.event_type, key)
          and convert_from(h.payload, 'UTF8')::jsonb = body::jsonb
        returning h.* into held;
        if not found then
            perform mesh.refuse(format(
                'the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', key));
        end if;
        delete from mesh.dead_letter d
        where d.event_id = held.letter_event_id and d.subscriber = held.subscriber
          and not exists (select from mesh.held_event h where h.letter_event_id = d.event_id and h.subscriber = d.subscriber);
        return staged.id;
    end if;
    perform mesh.insert_staged(array[row(staged.id, event_type, key, staged.bucket, staged.headers, body::text)::mesh.staged]);
    return staged.id;
end
$$;

create or replace function mesh.lineage(key text, cause jsonb, emitter text,
                                        out occurrence uuid, out flow uuid, out caused_by uuid, out hops integer,
                                        out traceparent text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    seed uuid;
begin
    if cause is null then
        flow := coalesce((nullif(current_setting('mesh.delivery', true), '')::jsonb ->> 'flow')::uuid, mesh.flow_id(key));
        if flow = '00000000-0000-0000-0000-000000000000' then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := 0;
        occurrence := mesh.uuid_v7();
        return;
    end if;
    select c.id, c.occurrence, c.flow, c.hops + 1, c.traceparent into caused_by, seed, flow, hops, traceparent
    from mesh.read_cause(cause) c;
    if hops > 32 then
        perform mesh.refuse(format('the event would be %s hops from the start of its flow, at most 32 are allowed', hops));
    end if;
    occurrence := mesh.next_occurrence(seed, emitter);
end
$$;

create or replace function mesh.older_version(ticket jsonb, newest mesh.staged, older json) returns mesh.staged language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    event      constant text := regexp_replace(newest.event_type, '[.]v[0-9]+$', '');
    revision   constant text := coalesce(older ->> 'revision', '1');
    occurrence constant uuid := substring(newest.headers from '"ce-occurrenceid","([^"]+)"');
    version    mesh.staged := newest;
    major      integer;
    problem    text;
begin
    version.event_type := older ->> 'type';
    version.body := older -> 'data';
    major := substring(version.event_type from '^' || replace(event, '.', '[.]') || '[.]v([1-9][0-9]?[0-9]?)$');
    problem := case
        when (major < substring(newest.event_type from '[0-9]+$')::integer) is not true
            then format('%L is no older major version of %s', left(version.event_type, 200), newest.event_type)
        when not ticket -> 'publishes' ? version.event_type
            then format('%s is not in `publishes` of the subscriber %s', version.event_type, ticket ->> 'subscriber')
        when revision !~ '^[0-9]{1,4}$' then format('bad revision %L', left(revision, 200))
        when version.body is null then 'the body is not one JSON object'
        else coalesce(case when not mesh.is_plain_body(version.body::json) then mesh.body_problem(version.body::json) end,
                      mesh.declaration_problem(version.event_type, case when ticket ? 'root' then ticket ->> 'emitter' end,
                                               version.body::json))
    end;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;
    version.id := mesh.version_id(occurrence, major);
    select array_to_json(array_agg(array[pair ->> 0, case pair ->> 0
               when 'ce-id' then version.id::text when 'ce-type' then version.event_type
               when 'ce-dataschema' then format('urn:mesh:schema:%s:%s:%s', event, major, revision) else pair ->> 1 end] order by place))
    into version.headers from json_array_elements(newest.headers::json) with ordinality as _ (pair, place);
    return version;
end
$$;

create or replace function mesh.first_event(root uuid, effects json) returns table (number bigint, key text, id uuid) language sql stable as $$
    select number, effect ->> 'key', mesh.version_id(root, major)
    from json_array_elements(effects) with ordinality as _ (effect, number),
         cast(substr(split_part(effect ->> 'type', '.', 3), 2) as smallint) as major
    where root is not null and effect ->> 'do' = 'publish' limit 1
$$;

create or replace function mesh.record_request(record text, event_type text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    ticket constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    root   constant uuid := ticket ->> 'root';
    major  constant smallint := substring(event_type from '[0-9]+$');
begin
    if ticket ->> 'outer' = '' and not mesh.has_bad_escape(record) then
        insert into mesh.request (event_id, request)
        values (coalesce((ticket ->> 'id')::uuid, mesh.version_id(root, major)), record)
        on conflict do nothing;
    end if;
    return 'null';
end
$$;

create or replace function mesh.claim_redo(delivery text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket   constant jsonb := delivery;
    root     constant uuid := ticket ->> 'root';
    first    constant uuid := ticket #>> '{redo,events,0,id}';
    -- The stream has only digests of the `Idempotency-Key` and of the request, which `mesh.claim_key` looks for too.
    restored constant text := 'restored ' || split_part(ticket ->> 'digest', '.', 1);
    setting  text;
begin
    if root is null or first is null then
        raise exception 'mesh.claim_redo: pass the attribute `delivery` of the sidecar''s request' using errcode = 'invalid_parameter_value';
    end if;
    -- A request has no row in the inbox. Its events show that it is done, once a concurrent redo has ended.
    perform pg_advisory_xact_lock(hashtextextended('mesh/redo/' || root, 0));
    if (ticket ->> 'server')::numeric <> (select extract(epoch from pg_postmaster_start_time()))
       or exists (select from mesh.outbox where event_id = first union all select from mesh.outbox_sent where event_id = first) then
        return 'null';
    end if;
    delete from mesh.idempotency i where i.operation = ticket ->> 'subscriber' and i.key = restored;
    perform mesh.await_apply();
    setting := set_config('mesh.request', jsonb_build_object(
        'key', restored, 'fingerprint', encode(convert_to(split_part(ticket ->> 'digest', '.', 2), 'UTF8'), 'hex'))::text, true);
    setting := set_config('mesh.delivery', delivery, true);
    return '{"seed":"' || mesh.seed_of(ticket) || '"}';
end
$$;

create or replace function mesh.record_rows(seed text, finding text, published text) returns text language plpgsql as $$
declare
    tickets constant text := coalesce(nullif(current_setting('mesh.delivery', true), '"batch"'), current_setting('mesh.deliveries', true));
    ticket  jsonb;
    id      uuid;
begin
    -- A seed begins with the time in the id that it is derived from, so most tickets of a batch need no parsing.
    for ticket in select line::jsonb from string_to_table(tickets, chr(10)) as line where strpos(line, left(seed, 13)) > 0 loop
        id := coalesce(ticket ->> 'root', ticket ->> 'occurrence');
        if mesh.seed_of(ticket) = seed::uuid then
            if not ticket ? 'rebuild' then
                perform mesh.store_rows(id, ticket ->> 'subscriber', finding::jsonb, published);
            end if;
            exit;
        end if;
    end loop;
    return 'null';
end
$$;

-- A role that was granted the functions one by one keeps working. These act with the caller's own rights.
grant execute on function mesh.is_hyphenated_uuid, mesh.uuid_v7, mesh.occurrence_id, mesh.version_id, mesh.seed_of, mesh.is_header_token,
    mesh.event_problem, mesh.stage_effect, mesh.insert_staged to public;
