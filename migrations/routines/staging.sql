-- Staging validates an event and gives it its id and headers, before anything is written. Every event passes through
-- `mesh.stage_under`, alone and in a batch, unless `mesh.publish_ordinary` takes it.

-- Validates an event under a ticket, which may be a request's or null. A scheduled event has `due_at` or `delay`. `ordinal` is the
-- event's position among those of its cause, if the caller has counted it.
create or replace function mesh.stage_under(ticket jsonb, ordinal integer, event_type text, key text, body json, cause jsonb,
                                            inout emitter text, revision integer, due_at timestamptz, delay interval,
                                            out id uuid, out flow uuid, out caused_by uuid, out bucket integer, out headers text)
language plpgsql as $$
declare
    is_request constant boolean := coalesce(ticket ? 'root', false);
    service    text := ticket ->> 'service';
    problem    text;
    place      record;
    occurrence uuid;
    lines      text[];
    setting    text;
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

    emitter := service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end;
    place := mesh.place_in_flow(ticket, key, cause, emitter, due_at, delay);
    occurrence := place.seed;
    flow := place.flow;
    caused_by := place.caused_by;
    if ordinal is not null then
        occurrence := mesh.occurrence_id(occurrence, split_part(emitter, '@', 1), ordinal);
    elsif caused_by is not null or is_request then
        occurrence := mesh.next_occurrence(occurrence, split_part(emitter, '@', 1));
    end if;
    lines := case when ticket ? 'gave_up' then array[['ce-gaveup', ticket ->> 'gave_up']] end || place.inherited;
    if due_at is not null then
        lines := lines || array[['ce-duetime', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')]];
    end if;
    if due_at is not null or delay is not null then
        lines := lines || array[['ce-scheduled', 'true']];
    elsif is_request and caused_by is null then
        occurrence := ticket ->> 'root';
        lines := lines || case when ticket ? 'digest' then array[['ce-requestdigest', ticket ->> 'digest']] end;
    end if;
    id := mesh.version_id(occurrence, substr(split_part(event_type, '.', 3), 2)::integer);
    if is_request and ordinal is null and num_nonnulls(caused_by, due_at, delay) = 0 then
        setting := set_config('mesh.delivery', (ticket || jsonb_build_object('id', id))::text, true);
    end if;
    bucket := mesh.bucket(key);
    headers := mesh.spell_headers(id, occurrence, event_type, revision, key, flow, emitter, place.hops, caused_by, place.traceparent,
                                  lines);
end
$$;
comment on function mesh.stage_under is
    'Gives an event its id and headers. Only a batch passes an ordinal, and checks the declarations itself';

-- What an event takes from its ticket, or else from its `cause`. Its id derives from `seed`. `inherited` has pairs of name and value.
create or replace function mesh.place_in_flow(ticket jsonb, key text, cause jsonb, emitter text, due_at timestamptz, delay interval,
                                              out seed uuid, out flow uuid, out caused_by uuid, out hops integer,
                                              out traceparent text, out inherited text[])
language plpgsql as $$
declare
    pair     text[];
    previous timestamptz;
begin
    if ticket ? 'root' then
        -- As in Rust, the first published event has the request's own id, and causes the later ones.
        caused_by := ticket ->> 'id';
        seed := ticket ->> 'root';
        flow := coalesce((ticket ->> 'flow')::uuid, mesh.flow_id(key));
        if flow = '00000000-0000-0000-0000-000000000000' then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := (caused_by is not null)::integer;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif ticket is not null then
        caused_by := ticket ->> 'id';
        seed := ticket ->> 'occurrence';
        flow := ticket ->> 'flow';
        hops := (ticket ->> 'hops')::integer + 1;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif cause is not null then
        select c.id, c.occurrence, c.flow, c.hops + 1, c.traceparent into caused_by, seed, flow, hops, traceparent
        from mesh.read_cause(cause) c;
    else
        select l.occurrence, l.flow, l.hops into seed, flow, hops from mesh.lineage(key, null, emitter) l;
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
end
$$;

-- The headers of a valid event, followed by the pairs in `more`. They are spelled as the runtime does, without spaces, because a
-- capture searches this text. The planner inlines this function.
create or replace function mesh.spell_headers(id uuid, occurrence uuid, event_type text, revision integer, key text, flow uuid,
                                              emitter text, hops integer, caused_by uuid, traceparent text, more text[])
returns text language sql stable
return format('[["ce-specversion","1.0"],["ce-id","%1$s"],["ce-source","urn:mesh:%2$s"],["ce-type","%3$s"],["ce-subject",%4$s],'
              '["ce-datacontenttype","application/json"],["content-type","application/json"],'
              '["ce-dataschema","urn:mesh:schema:%2$s.%5$s:%6$s:%7$s"],["ce-correlationid","%8$s"],["ce-partitionkey",%4$s],'
              '["ce-emitter",%9$s],["mesh-hops","%10$s"]%11$s%12$s%13$s%14$s',
              id, split_part(event_type, '.', 1), event_type, to_json(key), split_part(event_type, '.', 2),
              substr(split_part(event_type, '.', 3), 2), revision, flow, to_json(emitter), hops,
              ',["ce-causationid","' || caused_by || '"]', ',["ce-occurrenceid","' || nullif(occurrence, id) || '"]',
              ',["ce-traceparent",' || to_json(traceparent) || ']', coalesce(',' || substr(array_to_json(more)::text, 2), ']'));

-- `mesh.stage_under` for `mesh.publish` and `mesh.schedule`, with the ticket that this transaction has claimed, if any.
create or replace function mesh.stage(event_type text, key text, body json, cause jsonb, inout emitter text, revision integer,
                                      due_at timestamptz, delay interval,
                                      out id uuid, out flow uuid, out caused_by uuid, out bucket integer, out headers text)
language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    ticket constant jsonb := case when cause is null or cause ? 'delivery' then nullif(current_setting('mesh.delivery', true), '') end;
    staged record := mesh.stage_under(ticket, null, event_type, key, body, cause, emitter, revision, due_at, delay);
begin
    emitter := staged.emitter;
    id := staged.id;
    caused_by := staged.caused_by;
    bucket := staged.bucket;
    headers := mesh.join_flow(staged.headers, event_type, key, body::text,
                              case when ticket ? 'root' or caused_by is null then 'request' else 'reaction' end,
                              ticket ->> 'continues', null, false);
    flow := mesh.header_flow(headers);
end
$$;

-- `first_key` is the key of the first event that the delivery or request has published.
create or replace function mesh.stage_effect(place bigint, ticket jsonb, ordinal integer, sent mesh.sent_effect, first_key text)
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
    end if;
    newest.headers := mesh.join_effect(newest.headers, ticket, sent);
    if sent.older is not null then
        versions := array(select mesh.older_version(ticket, newest, older) from json_array_elements(sent.older) as older);
    end if;
    return row(place, sent."do", split_part(sent.type, '.', 1) || '.' || split_part(sent.type, '.', 2), sent.key, versions || newest,
               due, mesh.header_flow(newest.headers), staged.caused_by, staged.emitter, true)::mesh.effect;
end
$$;
comment on function mesh.stage_effect is 'Checks one effect of a library, and gives each version of its event an id and headers';

-- It relies on the settings of `mesh.apply_batch`.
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
                ticket := ticket || jsonb_build_object('flow', mesh.flow_id(listed.flow), 'continues', listed.flow);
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
            if is_declared and ticket ? 'root' and declared is distinct from array[ticket ->> 'subscriber', (listed.sent).type] then
                effect.is_valid := exists (select from mesh.declared_event
                                           where event_type = (listed.sent).type and ticket ->> 'subscriber' = any (emitters));
                declared := case when effect.is_valid then array[ticket ->> 'subscriber', (listed.sent).type] end;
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

-- The headers of a staged event as the first of its key's flow, which the flow `starter` has started.
create or replace function mesh.in_own_flow(headers text, key text, starter uuid) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    flow  constant uuid := mesh.flow_id(key);
    lines text[];
begin
    if flow = '00000000-0000-0000-0000-000000000000' then
        perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
    end if;
    select array_agg(array[pair ->> 0, case pair ->> 0 when 'ce-correlationid' then flow::text else pair ->> 1 end] order by place)
    into lines from json_array_elements(headers::json) with ordinality as _ (pair, place);
    return array_to_json(lines || case when starter <> flow then array[['ce-startedby', starter::text]] end);
end
$$;

-- The dual-published version `older` of an event that is staged already.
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
                      mesh.declaration_problem(version.event_type, case when ticket ? 'root' then ticket ->> 'subscriber' end,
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
