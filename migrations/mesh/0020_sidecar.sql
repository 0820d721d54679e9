-- For a program behind the sidecar: `mesh.claim(delivery)`, after which `mesh.publish` needs no cause, and `mesh.schedule` and
-- `mesh.cancel_scheduled`. The other functions are their parts, and no interface.

-- Removes a dead letter, so that its delivery can be claimed again. False if it may not run now. The sidecar has
-- checked the key's order; this guards against what an operator or another replica has done since.
create function mesh.reopen_dead_letter(letter jsonb) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    redrive   constant uuid := letter #>> '{item,operation_id}';
    item      constant integer := letter #>> '{item,position}';
    locked    record;
begin
    select d.id, d.event_id, d.subscriber into locked from mesh.dead_letter d
    where d.id = (letter ->> 'id')::bigint
      and (d.state <> 'discarded' or exists (select from mesh.operation_item i
                                             where i.operation_id = redrive and i.position = item and i.outcome is null))
    for update of d skip locked;
    delete from mesh.inbox where event_id = locked.event_id and subscriber = locked.subscriber and no_effect = 'dead_letter';
    if not found then
        return false;
    end if;
    -- Arms the trigger below. `mesh.publish` removes such a dead letter with the last of its held events.
    update mesh.held_event set stream_sequence = stream_sequence
    where letter_event_id = locked.event_id and subscriber = locked.subscriber;
    if not found then
        delete from mesh.dead_letter where id = locked.id;
    end if;
    update mesh.operation_item set outcome = 'redriven', detail = null, ended_at = clock_timestamp()
    where operation_id = redrive and position = item;
    update mesh.operation set failures_in_row = 0, last_signature = null where operation_id = redrive;
    return true;
end
$$;

create function mesh.refuse_divergence() returns trigger language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    if exists (select from mesh.held_event
               where (letter_event_id, subscriber, event_id) = (new.letter_event_id, new.subscriber, new.event_id)) then
        perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                   new.event_type, new.event_id));
    end if;
    return null;
end
$$;

-- The sidecar cannot see the program's commit, so the database checks that a lost transaction publishes what it did before.
create constraint trigger held_event_published_again after update of stream_sequence on mesh.held_event
deferrable initially deferred for each row when (current_setting('mesh.delivery', true) <> '')
execute function mesh.refuse_divergence();

-- `delivery` is the attribute of that name in the CloudEvent that the sidecar posts. False is always safe to answer with
-- success: the sidecar acknowledges only what it then finds in the inbox.
create function mesh.claim(delivery text) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket     constant jsonb := case when starts_with(delivery, '{') then delivery::jsonb end;
    occurrence constant uuid := ticket ->> 'occurrence';
    name       constant text := ticket ->> 'subscriber';
    is_redrive constant boolean := ticket ? 'letter';
    setting    text;
begin
    if occurrence is null or name is null then
        raise exception 'mesh.claim: pass the attribute `delivery` of the event that the sidecar has posted'
            using errcode = 'invalid_parameter_value';
    end if;
    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    if (ticket ->> 'server')::numeric <> extract(epoch from pg_postmaster_start_time()) then
        setting := set_config('mesh.delivery', 'false', true);
        return false;
    end if;
    setting := set_config('mesh.delivery', delivery, true);
    if is_redrive then
        if not mesh.reopen_dead_letter(ticket -> 'letter') then
            setting := set_config('mesh.delivery', 'false', true);
            return false;
        end if;
    end if;
    insert into mesh.inbox (event_id, subscriber, content)
    select occurrence, name, (ticket ->> 'content')::bigint
    where is_redrive or not exists (select from mesh.dead_letter
                                    where subscriber = name and partition_key = ticket ->> 'key' and state <> 'discarded')
    on conflict do nothing;
    if not found then
        setting := set_config('mesh.delivery', 'false', true);
        return false;
    end if;
    if (ticket ->> 'attempt')::bigint > 1 then
        delete from mesh.delivery_attempt where event_id = occurrence and subscriber = name;
    end if;
    -- A program that hangs would otherwise hold the claim, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', ticket ->> 'timeout_ms', true);
    end if;
    return true;
end
$$;
comment on function mesh.claim(text) is 'Claims a delivery of the sidecar, in the transaction of the caller. On false, do nothing';

-- True for most valid bodies, and for no invalid one, at a fraction of the cost of `mesh.body_problem`.
create function mesh.is_plain_body(body json) returns boolean language plpgsql stable strict
set search_path = pg_catalog, pg_temp as $$
declare
    spelled constant text collate "C" := body;
    bare    text collate "C";
begin
    -- At most four bytes a character in UTF-8, whatever the database's encoding.
    if length(spelled) > 15360 or not starts_with(spelled, '{') or strpos(spelled, E'\\') > 0 then
        return false;
    end if;
    bare := regexp_replace(spelled, '"[^"]*"', '', 'g');
    if bare ~ 'null|[0-9][eE]|[0-9]{16}' or length(bare) - length(translate(bare, '[{', '')) > 32 then
        return false;
    end if;
    -- `jsonb` drops a repeated field, and with it some quotes.
    return cardinality(string_to_array(spelled, '"')) = cardinality(string_to_array(body::jsonb::text, '"'));
end
$$;

-- Validates an event, and derives its id and headers. A scheduled one has `due_at` or `delay`.
create function mesh.stage(event_type text, key text, body json, cause jsonb, inout emitter text, revision integer,
                           due_at timestamptz, delay interval,
                           out id uuid, out flow uuid, out caused_by uuid, out bucket integer, out headers text)
language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    claimed     constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    ticket      constant jsonb := case when cause is null or cause ? 'delivery' then claimed end;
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
begin
    if service is null then
        service := (select name from mesh.service);
    elsif emitter = 'sql' then
        emitter := ticket ->> 'emitter';
    end if;
    -- Lengths are checked apart, because a bounded repetition makes a regular expression slow.
    problem := case
        when service is null then 'this database belongs to no service yet: run `meshctl relay SERVICE migrate`'
        when ticket = 'false' then 'mesh.claim has returned false in this transaction, so it must do nothing'
        when (event_type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
              and length(parts[1]) <= 32 and length(parts[2]) <= 32) is not true
            then format('the type %L is not of the form <domain>.<event>.v<major>', event_type)
        when parts[1] <> service then format('the service %s cannot publish an event of the domain %s', service, parts[1])
        when not ticket -> 'publishes' ? event_type
            then format('%s is not in `publishes` of the subscriber %s', event_type, ticket ->> 'subscriber')
        when (length(key) <= 128 and key collate "C" ~ '^[!#$&-~]+$') is not true
            then format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "', left(key, 200))
        when (emitter collate "C" ~ '^[!#$&-?A-~]+(@[!#$&-~]+)?$' and length(split_part(emitter, '@', 1)) <= 128
              and length(emitter) - strpos(emitter, '@') <= 128) is not true
            then format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200))
        when (revision between 0 and 65535) is not true then format('bad revision %L: it must be 0 to 65535', revision)
        when body is null then 'the body is not one JSON object'
        when not mesh.is_plain_body(body) then mesh.body_problem(body)
    end;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;

    major := substr(parts[3], 2);
    emitter := service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end;
    if ticket is not null then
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
        occurrence := mesh.next_occurrence(occurrence, split_part(emitter, '@', 1));
    end if;
    id := occurrence;
    if major > 1 then
        id := mesh.derive_id(occurrence, 'mesh.major.1', '', int2send(major::smallint));
    end if;
    bucket := mesh.bucket(key);

    lines := array[['ce-specversion', '1.0'], ['ce-id', id::text], ['ce-source', 'urn:mesh:' || service],
                   ['ce-type', event_type], ['ce-subject', key], ['ce-datacontenttype', 'application/json'],
                   ['content-type', 'application/json'],
                   ['ce-dataschema', format('urn:mesh:schema:%s.%s:%s:%s', parts[1], parts[2], major, revision)],
                   ['ce-correlationid', flow::text], ['ce-partitionkey', key], ['ce-emitter', emitter], ['mesh-hops', hops::text]]
             || case when caused_by is not null then array[['ce-causationid', caused_by::text]] end
             || case when major > 1 then array[['ce-occurrenceid', occurrence::text]] end
             || case when traceparent is not null then array[['ce-traceparent', traceparent]] end
             || inherited;
    if due_at is not null then
        lines := lines || array[['ce-duetime', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')]];
    end if;
    if due_at is not null or delay is not null then
        lines := lines || array[['ce-scheduled', 'true']];
    end if;
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    headers := array_to_json(lines);
end
$$;

-- As before, from `mesh.stage`.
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
    -- The key's row is locked before `seq` is drawn, so that for one key the order of `seq` is the order of commits.
    with bumped as (
        insert into mesh.key_version as k (partition_key, version) values (key, 1)
        on conflict (partition_key) do update set version = k.version + 1
        returning version
    )
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    select staged.bucket / 4, staged.id, format('evt.%s.%s', publish.event_type, staged.bucket), publish.event_type, key,
           version, staged.headers, convert_to(body::text, 'UTF8')
    from bumped;
    return staged.id;
end
$$;

create function mesh.schedule(event_type text, key text, body json, delay interval default null, due_at timestamptz default null,
                              cause jsonb default null, emitter text default 'sql', revision integer default 1)
returns uuid language plpgsql set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
declare
    due    constant timestamptz := coalesce(due_at, clock_timestamp() + delay);
    staged record;
begin
    if num_nonnulls(delay, due_at) <> 1 or due not between '0001-01-01Z' and '9999-12-31Z' then
        raise exception 'mesh.schedule: give either `delay` or `due_at`, within the years 1 to 9999'
            using errcode = 'invalid_parameter_value';
    end if;
    staged := mesh.stage(event_type, key, body, cause, emitter, revision, due_at, delay);
    -- When a lost transaction is repeated late, the stream may already hold what it scheduled.
    if exists (select from mesh.outbox_sent s where s.event_id = staged.id) then
        return staged.id;
    end if;
    insert into mesh.key_version (partition_key, version)
    select key, 0 where not exists (select from mesh.key_version k where k.partition_key = key)
    on conflict do nothing;
    insert into mesh.scheduled
        (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
    values (due, regexp_replace(event_type, '[.]v[0-9]+$', ''), key, staged.flow, staged.caused_by, staged.emitter,
            array[staged.id], array[format('evt.%s.%s', event_type, staged.bucket)], array[event_type], array[staged.headers],
            array[convert_to(body::text, 'UTF8')]);
    return staged.id;
end
$$;
comment on function mesh.schedule is 'Schedules an event, in the transaction of the caller. Returns its id';

-- The same overloads as `mesh.publish` has.
create function mesh.schedule(event_type mesh.event_type, key text, body jsonb, delay interval default null,
                              due_at timestamptz default null, cause jsonb default null, emitter text default 'sql',
                              revision integer default 1)
returns uuid language sql
return mesh.schedule(event_type::text, key, body::json, delay, due_at, cause, emitter, revision);

create function mesh.schedule(event_type text, key anynonarray, body json, delay interval default null,
                              due_at timestamptz default null, cause jsonb default null, emitter text default 'sql',
                              revision integer default 1)
returns uuid language sql
as 'select mesh.schedule(event_type, key::pg_catalog.text, body, delay, due_at, cause, emitter, revision)';

create function mesh.schedule(event_type mesh.event_type, key anynonarray, body jsonb, delay interval default null,
                              due_at timestamptz default null, cause jsonb default null, emitter text default 'sql',
                              revision integer default 1)
returns uuid language sql
as 'select mesh.schedule(event_type::pg_catalog.text, key::pg_catalog.text, body::pg_catalog.json, delay, due_at, cause, emitter,
                         revision)';

create function mesh.cancel_scheduled(event_type text, key text) returns integer language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    name      constant text := substring(event_type collate "C" from '^([a-z0-9_]+[.][a-z0-9_]+)(?:[.]v[0-9]+)?$');
    cancelled integer;
begin
    if name is null or key is null then
        raise exception 'mesh.cancel_scheduled: give a type of the form <domain>.<event>, and a key'
            using errcode = 'invalid_parameter_value';
    end if;
    delete from mesh.scheduled where partition_key = key and event = name;
    get diagnostics cancelled = row_count;
    return cancelled;
end
$$;
comment on function mesh.cancel_scheduled is 'Cancels the scheduled events of a type, in any major version, and key. Returns how many';

create function mesh.cancel_scheduled(event_type text, key anynonarray) returns integer language sql
as 'select mesh.cancel_scheduled(event_type, key::pg_catalog.text)';

-- A role that was granted the functions one by one keeps publishing. These parts write nothing but settings.
grant execute on function mesh.stage, mesh.is_plain_body to public;
