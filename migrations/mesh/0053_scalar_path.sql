-- `cargo xtask routines` has generated this migration from migrations/routines.

create or replace function mesh.apply_general(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    current     constant text := coalesce(current_setting('mesh.delivery', true), '');
    ticket      constant jsonb := nullif(current, '');
    is_request  constant boolean := ticket ? 'root';
    tickets     constant text[] := case when is_request then array[current]
                                        else string_to_array(current_setting('mesh.deliveries', true), chr(10)) end;
    outcome     json;
    lists       json;
    first_event uuid;
    guard       refcursor := 'mesh_awaits_apply';
    setting     text;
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
    first_event := mesh.apply_effects(tickets, lists);

    if ticket ? 'outer' then
        setting := set_config('mesh.delivery', ticket ->> 'outer', true);
        if ticket ->> 'outer' <> '' then
            return '{"commit":true}';
        end if;
    elsif is_request then
        -- A trigger may have published the first event.
        perform mesh.finish_request(ticket, outcome -> 'reply', coalesce((ticket ->> 'id')::uuid, first_event));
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
grant execute on routine mesh.apply_general(text) to public;

create or replace function mesh.apply_effects(tickets text[], lists json) returns uuid language plpgsql as $$
declare
    is_held boolean;
    own     jsonb;
    place   bigint;
    ordinal integer;
    problem text;
    listed  record;
    effect  mesh.effect;
    version mesh.staged;
    events  mesh.staged[];
begin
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
            problem := mesh.declaration_problem((listed.sent).type, null, (listed.sent).data);
            if problem is not null then
                perform mesh.refuse(problem);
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
    return (events[1]).id;
end
$$;
grant execute on routine mesh.apply_effects(text[],json) to public;

create or replace function mesh.claim_general(deliveries text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    list     constant jsonb := case when starts_with(ltrim(deliveries), '[') then deliveries::jsonb else '[]' end;
    size     constant integer := jsonb_array_length(list);
    server   constant numeric := extract(epoch from pg_postmaster_start_time());
    lines    text[];
    ticket   jsonb;
    tickets  jsonb[];
    name     text;
    is_valid boolean;
    is_stale boolean;
    claimed  uuid[];
    id       uuid;
    seeds    text[];
    setting  text;
begin
    for place in 1 .. size loop
        lines[place] := list ->> (place - 1);
        ticket := case when starts_with(lines[place], '{') then lines[place]::jsonb end;
        tickets[place] := ticket;
        name := coalesce(name, ticket ->> 'subscriber');
        is_valid := ticket ->> 'subscriber' = name and ticket ? 'occurrence' and (size = 1 or not ticket ?| '{letter,reset,redo}');
        exit when is_valid is not true;
        is_stale := is_stale or (ticket ->> 'server')::numeric <> server;
    end loop;
    if is_valid is not true then
        raise exception 'mesh.claim_all: pass a JSON list of the attributes `delivery` of one request of the sidecar'
            using errcode = 'invalid_parameter_value';
    end if;
    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    claimed := case when is_stale is not true then mesh.claim_tickets(tickets, lines[1]) end;

    if claimed is not null then
        perform mesh.await_apply();
    end if;
    for place in 1 .. size loop
        ticket := tickets[place];
        id := ticket ->> 'occurrence';
        if id = any (claimed) then
            claimed := array_remove(claimed, id);
            seeds[place] := '{"seed":"' || mesh.seed_of(ticket) || '"}';
            if (ticket ->> 'attempt')::bigint > 1 then
                delete from mesh.delivery_attempt where event_id = id and subscriber = name;
            end if;
        else
            seeds[place] := 'null';
            lines[place] := 'false';
        end if;
    end loop;
    setting := set_config('mesh.deliveries', array_to_string(lines, chr(10)), true);
    setting := set_config('mesh.delivery', case when size = 1 then lines[1] else '"batch"' end, true);
    -- A program that hangs would otherwise hold the claims, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', tickets[1] ->> 'timeout_ms', true);
    end if;
    return '[' || array_to_string(seeds, ',') || ']';
end
$$;
grant execute on routine mesh.claim_general(text) to public;

create or replace function mesh.claim_tickets(tickets jsonb[], first_line text) returns uuid[] language plpgsql as $$
declare
    first      constant jsonb := tickets[1];
    first_name constant text := first ->> 'subscriber';
    claimed    uuid[];
begin
    -- The sidecar has posted such a delivery without asking the database, so the claim makes the sidecar's other checks too.
    if first ? 'incarnation' then
        if first ->> 'incarnation' is distinct from mesh.incarnation()
           or exists (select from mesh.subscriber s where s.name = first_name and s.paused_at is not null) then
            return null;
        end if;
    end if;

    if first ? 'letter' then
        claimed := case when mesh.claim_letter(first_line) then array[first ->> 'occurrence'] end;
    elsif first ? 'reset' then
        claimed := case when mesh.claim_reset(first -> 'reset') then array[first ->> 'occurrence'] end;
    elsif first ? 'rebuild' then
        with inserted as (
            insert into mesh.inbox as i (event_id, subscriber, content, rebuild)
            select distinct on (1) (t ->> 'occurrence')::uuid, first_name, (t ->> 'content')::bigint, r.run
            from unnest(tickets) as t, mesh.rebuild r
            where r.subscriber = first_name and r.run = (t ->> 'rebuild')::integer and r.state = 'feeding'
            order by 1
            on conflict (event_id, subscriber) do update set rebuild = excluded.rebuild
            where coalesce(i.rebuild, 0) < excluded.rebuild and i.no_effect is distinct from 'dead_letter'
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
    else
        -- In a fixed order, so that two transactions that claim the same deliveries cannot deadlock.
        with inserted as (
            insert into mesh.inbox (event_id, subscriber, content)
            select (t ->> 'occurrence')::uuid, first_name, (t ->> 'content')::bigint
            from unnest(tickets) as t
            where not exists (select from mesh.must_wait(first_name, t ->> 'key', (t ->> 'occurrence')::uuid))
            order by 1
            on conflict do nothing
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
    end if;
    return claimed;
end
$$;
grant execute on routine mesh.claim_tickets(jsonb[],text) to public;

create or replace function mesh.claim_all(deliveries text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    list       constant jsonb := case when starts_with(deliveries, '["{') then deliveries::jsonb end;
    line       constant text := case when jsonb_array_length(list) = 1 then list ->> 0 end;
    ticket     constant jsonb := line;
    own_name   constant text := ticket ->> 'subscriber';
    occurrence constant text := ticket ->> 'occurrence';
    setting    text;
begin
    if own_name is not null and occurrence is not null and ticket -> 'attempt' = '1'
       and not ticket ?| '{letter,reset,rebuild,redo,rehearsal,batch}'
       and ticket ->> 'server' = extract(epoch from pg_postmaster_start_time())::text
       and (not ticket ? 'incarnation' or ticket ->> 'incarnation' = mesh.incarnation()) then
        insert into mesh.inbox (event_id, subscriber, content)
        select occurrence::uuid, own_name, (ticket ->> 'content')::bigint
        where not exists (select from mesh.must_wait(own_name, ticket ->> 'key', occurrence::uuid))
          and not exists (select from mesh.subscriber s where s.name = own_name and s.paused_at is not null)
        on conflict do nothing;
        if found then
            setting := mesh.await_apply();
            setting := set_config('mesh.deliveries', set_config('mesh.delivery', line, true), true);
            if current_setting('idle_in_transaction_session_timeout') = '0' then
                setting := set_config('idle_in_transaction_session_timeout', ticket ->> 'timeout_ms', true);
            end if;
            return concat('[{"seed":"', mesh.seed_of(ticket), '"',
                          case when ticket ? 'step' then ',"saga":' || mesh.lock_ordinary(ticket -> 'step') end, '}]');
        end if;
    end if;
    return mesh.claim_general(deliveries);
end
$$;
comment on function mesh.claim_all is 'Claims the deliveries of one request of the sidecar, in the transaction of the caller';

create or replace function mesh.lock_ordinary(step jsonb) returns text language plpgsql as $$
declare
    saga_name constant text := step ->> 'saga';
    own_key   constant text := step ->> 'key';
    other_key text;
    answer    text;
begin
    if own_key is distinct from lower(own_key collate "C") then
        return null;
    elsif mesh.is_hyphenated_uuid(own_key) then
        other_key := upper(own_key collate "C");
        answer := pg_advisory_xact_lock(mesh.saga_lock(saga_name, own_key));
    end if;
    insert into mesh.saga_state as s (saga, key)
    select saga_name, own_key where not exists (select from mesh.saga_state o where o.saga = saga_name and o.key = other_key)
    on conflict (saga, key) do update set steps = s.steps
    returning json_build_object('key', s.key, 'state', s.state, 'version', s.version) into answer;
    return answer;
end
$$;
grant execute on routine mesh.lock_ordinary(jsonb) to public;

create or replace function mesh.apply(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    line    constant text := current_setting('mesh.delivery', true);
    ticket  constant jsonb := case when starts_with(line, '{') and not mesh.has_bad_escape(work) then line::jsonb end;
    lists   constant json := case when not ticket ?| '{outer,redo,rehearsal}' then work::json -> 'effects' end;
    list    constant json := case when lists -> 1 is null then lists -> 0 end;
    event   uuid;
    guard   refcursor := 'mesh_awaits_apply';
    setting text;
begin
    if json_typeof(list) = 'array' and list -> 1 is null
       and (ticket ? 'root' and not ticket ? 'id' or line = current_setting('mesh.deliveries', true)) then
        if list -> 0 is not null then
            event := mesh.publish_ordinary(ticket, list -> 0);
            if event is null then
                return mesh.apply_general(work);
            end if;
        end if;
        if ticket ? 'root' then
            setting := mesh.finish_request(ticket, work::json -> 'reply', event);
        else
            setting := set_config('mesh.deliveries', '', true);
        end if;
        close guard;
        return '{"commit":true}';
    end if;
    return mesh.apply_general(work);
end
$$;
comment on function mesh.apply is 'Publishes, schedules and cancels for the claimed deliveries or request, and stores the reply';

create or replace function mesh.publish_ordinary(ticket jsonb, effect json) returns uuid language plpgsql as $$
declare
    sent        constant mesh.sent_effect := json_populate_record(null::mesh.sent_effect,
                                                                  case when json_typeof(effect) = 'object' then effect end);
    revision    constant integer := coalesce(sent.revision, 1);
    service     constant text := ticket ->> 'service';
    emitter     text := ticket ->> 'emitter';
    handler     constant text := split_part(emitter, '@', 1);
    root        constant uuid := ticket ->> 'root';
    caused_by   constant uuid := ticket ->> 'id';
    flow        uuid := ticket ->> 'flow';
    traceparent constant text := ticket ->> 'traceparent';
    hops        integer := 0;
    occurrence  uuid;
    id          uuid;
    more        text[];
    setting     text;
begin
    if (sent."do" = 'publish' and num_nonnulls(sent.older, sent.context, sent.delay_ms, sent.due_at) = 0 and sent.starts_flow is not true
        and not ticket ?| '{inherited,gave_up}' and coalesce(current_setting('mesh.context', true), '') = ''
        and current_setting('transaction_isolation') = 'read committed'
        and mesh.event_problem(ticket, service, sent.type, sent.key, sent.data, emitter, revision) is null
        and mesh.declaration_problem(sent.type, case when root is not null then handler end, sent.data) is null) is not true then
        return null;
    elsif root is null then
        hops := (ticket ->> 'hops')::integer + 1;
    else
        flow := coalesce(flow, mesh.flow_id(sent.key));
    end if;
    perform from mesh.held_event limit 1;
    if found or (hops <= 32 and flow <> '00000000-0000-0000-0000-000000000000') is not true then
        return null;
    end if;

    -- A request's first event is counted too, although it has the request's own id.
    occurrence := coalesce(root, (ticket ->> 'occurrence')::uuid);
    occurrence := mesh.next_occurrence(occurrence, concat(service, '/', handler));
    occurrence := coalesce(root, occurrence);
    id := mesh.version_id(occurrence, substr(split_part(sent.type, '.', 3), 2)::integer);
    emitter := concat(service, '/', emitter, case when emitter = handler then '@0' end);
    if root is not null then
        more := case when ticket ? 'digest' then array[['ce-requestdigest', ticket ->> 'digest']] end;
        setting := set_config('mesh.delivery', (ticket || jsonb_build_object('id', id))::text, true);
    end if;
    return mesh.insert_event(id, sent.type, sent.key, mesh.bucket(sent.key), mesh.spell_headers(
        id, occurrence, sent.type, revision, sent.key, flow, emitter, hops, caused_by, traceparent, more), sent.data::text);
end
$$;
grant execute on routine mesh.publish_ordinary(jsonb,json) to public;

create or replace function mesh.apply_step(work text, outcome text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    ticket      constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    applied     constant text := mesh.apply(work);
    saga_name   constant text := ticket #>> '{step,saga}';
    own_key     constant text := outcome::json ->> 'key';
    new_state   constant json := outcome::json -> 'state';
    has_ended   constant boolean := outcome::json ->> 'ended';
    is_ordinary boolean := json_typeof(new_state) = 'object';
    fields      text[];
begin
    if has_ended then
        perform from mesh.scheduled s where s.partition_key = any (mesh.spellings(own_key)) limit 1;
        is_ordinary := is_ordinary and not found;
        if ticket #> '{step,keyed_by_field}' = '[]' then
            fields := '{}';
        else
            fields := array(select jsonb_array_elements_text(ticket #> '{step,keyed_by_field}'));
        end if;
    end if;
    if is_ordinary then
        insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
        select s.saga, ticket ->> 'subscriber', (ticket ->> 'occurrence')::uuid, s.key, s.state, s.version, s.steps
        from mesh.saga_state s where s.saga = saga_name and s.key = own_key
        on conflict do nothing;
        if found then
            update mesh.saga_state s
            set state = new_state, version = (outcome::json ->> 'version')::integer, steps = s.steps + 1, keyed_by_field = fields,
                quiet_from = case when has_ended then now() end
            where s.saga = saga_name and s.key = own_key;
            return applied;
        end if;
    end if;
    perform mesh.save_sagas(array[mesh.claimed_step()], array[outcome::json]);
    return applied;
end
$$;
comment on function mesh.apply_step is 'Applies the effects of the claimed step, and stores the state that it has left';
grant execute on routine mesh.apply_step(text,text) to public;

create or replace function mesh.insert_staged(events mesh.staged[]) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    first    constant mesh.staged := events[1];
    versions jsonb;
    locking  text;
begin
    -- Above read committed, a key cannot be locked once another transaction has published under it since the snapshot. PostgreSQL's
    -- error names neither the key nor the remedy. Catching it takes a subtransaction, which read committed is spared.
    if current_setting('transaction_isolation') in ('repeatable read', 'serializable') then
        begin
            for locking in select distinct e.key from unnest(events) e order by e.key loop
                insert into mesh.key_version as k (partition_key, version) values (locking, 0)
                on conflict (partition_key) do update set version = k.version;
            end loop;
        exception when serialization_failure then
            raise serialization_failure using message = format(
                '%s, while publishing under the key %L at the isolation level %s: run the transaction again, '
                'or begin it in read committed and lock the rows that it decides on',
                sqlerrm, locking, current_setting('transaction_isolation'));
        end;
    end if;
    if cardinality(events) = 1 then
        perform mesh.insert_event(first.id, first.event_type, first.key, first.bucket, first.headers, first.body);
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

create or replace function mesh.insert_event(id uuid, type text, key text, bucket integer, lines text, body text) returns uuid
language plpgsql as $$
declare
    bumped bigint;
begin
    insert into mesh.key_version as k (partition_key, version) values (key, 1)
    on conflict (partition_key) do update set version = k.version + 1
    returning version into bumped;
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    values (bucket / 4, id, concat('evt.', type, '.', bucket), type, key, bumped, lines, convert_to(body, 'UTF8'));
    return id;
end
$$;
grant execute on routine mesh.insert_event(uuid,text,text,integer,text,text) to public;

create or replace function mesh.claim_request(request text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    service    constant text := (select name from mesh.service);
    -- A publisher may run inside a handler, whose ticket `mesh.apply` then puts back.
    enclosing  constant text := coalesce(current_setting('mesh.delivery', true), '');
    unverified constant text := 'the database was restarted or replaced, and has not been compared with the stream yet';
    sent       mesh.sent_request;
    admitted   record;
    ticket     jsonb;
    setting    text;
begin
    if mesh.has_bad_escape(request) then
        return mesh.problem(400, 'bad-request', 'the request has a NUL character or a lone surrogate');
    end if;
    sent := json_populate_record(null::mesh.sent_request, request::json);
    if service is null then
        perform mesh.refuse('this database belongs to no service yet: run `meshctl relay SERVICE migrate`');
    elsif sent.operation is null or sent.rerun is not null and mesh.parse_uuid(sent.rerun) is null then
        raise exception 'mesh.claim_request: pass a JSON object with `operation`, and `rerun` only as the sidecar has posted it'
            using errcode = 'invalid_parameter_value';
    elsif mesh.awaits_recovery() then
        if sent.route is null then
            raise exception 'mesh.claim_request: %', unverified using errcode = 'cannot_connect_now';
        end if;
        return mesh.problem(503, 'unavailable', unverified);
    end if;

    admitted := mesh.admit_request(service, sent);
    if admitted.answer is not null then
        return admitted.answer;
    end if;
    if sent.route is not null or enclosing = '' then
        setting := mesh.await_apply();
    end if;
    -- The ticket is parsed for each event, so it leaves out what only `mesh.finish_request` needs.
    ticket := admitted.ticket - array['key', 'fingerprint', 'record'];
    if sent.route is null then
        ticket := ticket || jsonb_build_object('outer', enclosing);
    else
        setting := set_config('mesh.request', admitted.ticket::text, true);
    end if;
    setting := set_config('mesh.delivery', ticket::text, true);
    return '{"seed":"' || mesh.seed_of(ticket) || '"}';
end
$$;
comment on function mesh.claim_request is 'Begins a request, in the transaction of the caller, or returns the reply that it gets';

create or replace function mesh.lock_sagas(tickets jsonb[]) returns json language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    sagas  text[];
    keys   text[];
    locked text[];
    states json[];
    sorted json[] := '{}';
begin
    for place in 1 .. coalesce(cardinality(tickets), 0) loop
        sagas[place] := tickets[place] -> 'step' ->> 'saga';
        keys[place] := tickets[place] -> 'step' ->> 'key';
    end loop;
    -- Two first steps that spell a UUID differently would otherwise create a row each.
    perform pg_advisory_xact_lock(mesh.saga_lock(saga, key))
    from (select saga, lower(key) from unnest(sagas, keys) as step (saga, key)
          where mesh.is_hyphenated_uuid(key) order by 1, 2) as _ (saga, key);
    keys := array(select coalesce((select * from mesh.stored_saga_key(saga, key)), key) from unnest(sagas, keys) as step (saga, key));
    with upserted as (
        insert into mesh.saga_state as s (saga, key)
        select saga, key from unnest(sagas, keys) as step (saga, key) where key is not null order by key
        on conflict (saga, key) do update set steps = s.steps
        returning s.key, json_build_object('key', s.key, 'state', s.state, 'version', s.version) as state
    )
    select array_agg(key), array_agg(state) into locked, states from upserted;
    for place in 1 .. cardinality(keys) loop
        sorted[place] := states[array_position(locked, keys[place])];
    end loop;
    return array_to_json(sorted);
end
$$;

create or replace function mesh.saga_lock(saga text, key text) returns bigint language sql stable
return hashtextextended(concat_ws('/', 'mesh/saga', saga, key), 0);
grant execute on routine mesh.saga_lock(text,text) to public;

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
grant execute on routine mesh.place_in_flow(jsonb,text,jsonb,text,timestamp with time zone,interval) to public;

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
grant execute on routine mesh.spell_headers(uuid,uuid,text,integer,text,uuid,text,integer,uuid,text,text[]) to public;

create or replace function mesh.declaration_problem(event_type text, emitter text, body json) returns text language plpgsql stable as $$
declare
    declared mesh.declared_event;
begin
    select e.* into declared
    from mesh.declaration d left join mesh.declared_event e on e.event_type = declaration_problem.event_type
    where d.paused_until is null or d.paused_until < now();
    if not found then
        return null;
    elsif declared.event_type is null then
        return case when emitter is not null then format(
            '%s is not declared: correct it, or add it to [publishers] in subscribers.toml, which declares %s', event_type,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)) end;
    elsif emitter <> 'sql' and emitter <> all (declared.emitters) then
        return format('the emitter %s does not declare %s: pass %s, or add it to [publishers] in subscribers.toml',
                      emitter, event_type, array_to_string(declared.emitters, ' or '));
    elsif declared.schema is null then
        return null;
    end if;
    return 'the schema of ' || event_type || ' refuses this body: ' || mesh.schema_problem(body::jsonb, declared.schema, 'body');
end
$$;

create or replace function mesh.schema_problem(value jsonb, schema jsonb, path text) returns text language plpgsql immutable strict as $$
declare
    kind    constant text := jsonb_typeof(value);
    wanted  constant text := schema ->> 'type';
    problem text;
    field   jsonb;
    spelled text collate "C";
begin
    if kind <> replace(wanted, 'integer', 'number') then
        return format('%s must be of type %s, and is of type %s', path, wanted, kind);
    elsif not schema -> 'enum' @> jsonb_build_array(value) then
        return format('%s must be one of %s', path, schema -> 'enum');
    elsif kind = 'string' then
        spelled := value #>> '{}';
        if length(spelled) < (schema ->> 'minLength')::bigint or length(spelled) > (schema ->> 'maxLength')::bigint
           or spelled !~ (schema ->> 'regex') then
            return format('%s must %s', path, schema ->> 'form');
        end if;
    elsif kind = 'number' then
        return case
            when wanted = 'integer' and value::numeric % 1 <> 0 then format('%s must be an integer', path)
            when value < schema -> 'minimum' then format('%s must be at least %s', path, schema -> 'minimum')
            when value > schema -> 'maximum' then format('%s must be at most %s', path, schema -> 'maximum')
        end;
    elsif kind = 'array' then
        if jsonb_array_length(value) < (schema ->> 'minItems')::bigint then
            return format('%s must have at least %s items', path, schema -> 'minItems');
        end if;
        for item in 0 .. jsonb_array_length(value) - 1 loop
            problem := mesh.schema_problem(value -> item, schema -> 'items', format('%s[%s]', path, item));
            exit when problem is not null;
        end loop;
    elsif kind = 'object' then
        for place in 0 .. coalesce(jsonb_array_length(schema -> 'fields'), 0) - 1 loop
            field := schema -> 'fields' -> place;
            if value ? (field ->> 'name') then
                problem := mesh.schema_problem(value -> (field ->> 'name'), field, concat(path, '.', field ->> 'name'));
            elsif field ? 'required' then
                problem := format('%s.%s is required', path, field ->> 'name');
            end if;
            exit when problem is not null;
        end loop;
    end if;
    return problem;
end
$$;
