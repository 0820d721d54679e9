-- Ends a library's transaction, which `mesh.claim_all` or `mesh.claim_request` has begun. Each function that a library calls takes and
-- returns text, so that every ORM calls it alike.

-- The general path of `mesh.apply`. It returns null for a rehearsal, which its caller finishes.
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
            return null;
        end if;
    end if;
    if 'false' <> any (tickets) then
        close guard;
    end if;
    return '{"commit":true}';
end
$$;

-- Applies one list of effects for each ticket, and returns the id of the first event in the outbox. It relies on the settings of
-- `mesh.apply_general`.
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

-- The number of its writing statements does not grow with the batch. A batch never decides a failure: its members then run alone. So
-- this only has to notice what is invalid or unusual, and leaves it to `mesh.apply` to say what it is.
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
    -- A member that is null has left the batch, as have those that are missing at the end.
    members := array(select case when json_typeof(member) <> 'null' then member end from json_array_elements(work::json) as member);
    if (cardinality(members) = cardinality(tickets) or cardinality(members) < cardinality(tickets) and first ?| '{batch,root}')
       is not true or first ?| '{letter,reset,redo,rehearsal}' then
        raise exception 'mesh.apply_batch: call it once after mesh.claim_all or mesh.claim_requests, in the same transaction, with an '
                        'object for each member of the batch' using errcode = 'object_not_in_prerequisite_state';
    end if;
    setting := mesh.confirm_plain_schema();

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
    elsif num_nonnulls(variadic members) < cardinality(tickets) then
        delete from mesh.inbox i using unnest(tickets, members) as _ (ticket, member)
        where member is null and i.event_id = (ticket ->> 'occurrence')::uuid and i.subscriber = ticket ->> 'subscriber';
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
comment on function mesh.apply_batch is
    'Applies the effects, replies and saga states of a batch, and releases the claims that it has left';

-- Makes the commit fail until `mesh.apply` has closed the cursor, so that no claim commits without its events. PostgreSQL runs a held
-- cursor at the commit. Unlike a deferred trigger it needs no row, and `set constraints` does not reach it.
create or replace function mesh.await_apply() returns void language plpgsql as $$
begin
    execute 'declare mesh_awaits_apply cursor with hold for select mesh.refuse_commit()';
end
$$;

-- The query of the cursor that `mesh.await_apply` opens.
create or replace function mesh.refuse_commit() returns void language plpgsql as $$
begin
    raise exception 'mesh.apply: this transaction cannot be committed: a handler must leave the commit to its library, and a rehearsal '
                    'is rolled back' using errcode = 'invalid_transaction_termination';
end
$$;

-- The events in the outbox that a delivery has published, also from a trigger.
create or replace function mesh.published_by(ticket jsonb) returns setof mesh.outbox language sql set search_path = pg_catalog, pg_temp
as $$
    select * from mesh.outbox o
    where strpos(o.headers, format('["ce-causationid","%s"]', ticket ->> 'id')) > 0
      and strpos(o.headers, format('["ce-emitter","%s/%s"]', ticket ->> 'service', ticket ->> 'emitter')) > 0
$$;

-- Lists the events of the rehearsed delivery.
create or replace function mesh.finish_rehearsal(ticket jsonb) returns json language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    flow constant uuid := ticket ->> 'flow';
begin
    return (
        select coalesce(json_agg(json_build_object(
                   'event_id', id, 'event_type', event_type, 'key', partition_key, 'body', convert_from(payload, 'UTF8'),
                   'due_at', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')) order by due_at is not null, place), '[]')
        from (select o.event_id, o.event_type, o.partition_key, o.payload, null::timestamptz, o.seq from mesh.published_by(ticket) o
              union all
              select v.id, v.event_type, s.partition_key, v.payload, s.due_at, s.id
              from mesh.scheduled s, unnest(s.event_ids, s.event_types, s.payloads) as v (id, event_type, payload)
              where (s.partition_key = flow::text or s.flow_id = flow and s.flow_id::text <> s.partition_key)
                and s.cause_id = (ticket ->> 'id')::uuid and s.emitter = concat(ticket ->> 'service', '/', ticket ->> 'emitter')
             ) as _ (id, event_type, partition_key, payload, due_at, place));
end
$$;
