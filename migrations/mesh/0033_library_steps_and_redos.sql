-- For the libraries: a saga's step in the program's own transaction, the redo of a lost request, and a request that continues a flow.

-- A UUID is one key in both cases.
create function mesh.spellings(key text) returns text[] language sql immutable
return case when length(key) = 36 and mesh.parse_uuid(key) is not null then array[key, lower(key), upper(key)] else array[key] end;
-- A role that was granted the functions one by one keeps cancelling and reading.
grant execute on function mesh.spellings to public;

create or replace function mesh.cancel_scheduled(event_type text, key text) returns integer language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    name      constant text := substring(event_type collate "C" from '^([a-z0-9_]+[.][a-z0-9_]+)(?:[.]v[0-9]+)?$');
    spellings constant text[] := mesh.spellings(key);
    cancelled integer;
begin
    if name is null or key is null then
        raise exception 'mesh.cancel_scheduled: give a type of the form <domain>.<event>, and a key'
            using errcode = 'invalid_parameter_value';
    end if;
    delete from mesh.scheduled where partition_key = any (spellings) and event = name;
    get diagnostics cancelled = row_count;
    if cancelled = 0 and exists (select from mesh.declaration where paused_until is null or paused_until < now())
       and not exists (select from mesh.declared_event e where starts_with(e.event_type, name || '.')) then
        raise exception 'mesh.cancel_scheduled: % is not declared: correct it; subscribers.toml declares %', name,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)
            using errcode = 'invalid_parameter_value';
    end if;
    return cancelled;
end
$$;

-- The key under which a saga's state is stored, which has the spelling of its first event.
create function mesh.saga_key(saga text, key text) returns text language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
    spellings constant text[] := mesh.spellings(key);
begin
    return coalesce((select s.key from mesh.saga_state s where s.saga = saga_key.saga and s.key = any (spellings)
                     order by s.key <> saga_key.key limit 1), key);
end
$$;
grant execute on function mesh.saga_key to public;

create or replace function mesh.read_saga(saga text, key text) returns text language sql stable
as $$
    select coalesce((select pg_catalog.json_build_object('state', s.state, 'version', s.version)::pg_catalog.text from mesh.saga_state s
                     where s.saga = read_saga.saga and s.key = (select mesh.saga_key(read_saga.saga, read_saga.key))
                       and s.state is not null), 'null')
$$;

-- The ticket of the step that this transaction has claimed.
create function mesh.claimed_step() returns jsonb language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
    ticket constant jsonb := nullif(current_setting('mesh.delivery', true), '');
begin
    if (ticket ? 'step') is not true then
        raise exception 'mesh.lock_saga and mesh.save_saga: call them after mesh.claim_all has claimed a step, in the same transaction'
            using errcode = 'object_not_in_prerequisite_state';
    end if;
    return ticket;
end
$$;

-- A missing row is created, because `for update` would not make two first steps wait for each other.
create function mesh.lock_saga() returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    step   constant jsonb := mesh.claimed_step() -> 'step';
    locked text;
begin
    -- Two first steps that spell a UUID differently would otherwise create a row each.
    if cardinality(mesh.spellings(step ->> 'key')) > 1 then
        perform pg_advisory_xact_lock(hashtextextended(concat_ws('/', 'mesh/saga', step ->> 'saga', lower(step ->> 'key')), 0));
    end if;
    insert into mesh.saga_state as s (saga, key) values (step ->> 'saga', mesh.saga_key(step ->> 'saga', step ->> 'key'))
    on conflict (saga, key) do update set steps = s.steps
    returning json_build_object('key', s.key, 'state', s.state, 'version', s.version)::text into locked;
    return locked;
end
$$;
comment on function mesh.lock_saga is 'Locks and returns the state of the claimed step';

-- It follows `mesh.apply`, because an ended state is kept until after the last event that the step has scheduled.
create function mesh.save_saga(key text, state text, version text, ended text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    ticket    constant jsonb := mesh.claimed_step();
    step      constant jsonb := ticket -> 'step';
    has_ended constant boolean := ended;
    locked    mesh.saga_state;
begin
    select * into strict locked from mesh.saga_state s where s.saga = step ->> 'saga' and s.key = save_saga.key;
    insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
    values (locked.saga, ticket ->> 'subscriber', (ticket ->> 'occurrence')::uuid, locked.key, locked.state, locked.version, locked.steps)
    on conflict do nothing;
    if has_ended and locked.quiet_from is null then
        delete from mesh.scheduled s
        where s.partition_key = any (mesh.spellings(locked.key))
          and step -> 'subscribers' ? split_part(split_part(s.emitter, '@', 1), '/', 2) and s.cause_id <> (ticket ->> 'id')::uuid;
    end if;
    if state <> 'null' then
        update mesh.saga_state s
        set state = save_saga.state::json, version = save_saga.version::integer, steps = s.steps + 1,
            quiet_from = case when has_ended then
                greatest(now(), (select max(due_at) from mesh.scheduled where partition_key = locked.key)) end,
            keyed_by_field = case when has_ended then array(select jsonb_array_elements_text(step -> 'keyed_by_field')) end
        where s.saga = locked.saga and s.key = locked.key;
    elsif locked.state is null then
        delete from mesh.saga_state s where s.saga = locked.saga and s.key = locked.key;
    else
        perform mesh.refuse(format('saga %s, key %s: the step has left no state, and one is stored', locked.saga, locked.key));
    end if;
    return 'null';
end
$$;
comment on function mesh.save_saga is 'Stores the state that the claimed step has left, and cancels the deadlines of a saga that it has ended';

-- Begins a request that the database has lost. Like `mesh.claim_request`, it is ended by `mesh.apply`.
create function mesh.claim_redo(delivery text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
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
    return '{"seed":"' || mesh.derive_id(root, 'mesh.named.1', concat(ticket ->> 'service', '/', ticket ->> 'subscriber'), 'seed') || '"}';
end
$$;
comment on function mesh.claim_redo is 'Begins the redo of a lost request, in the transaction of the caller, or returns null if it is done';

-- Also lets a redone request commit only if it has published what the stream holds.
create or replace function mesh.finish_request(ticket jsonb, reply json, first_event uuid) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    request constant jsonb := current_setting('mesh.request');
    body    constant text := reply -> 'body';
    status  constant text := reply ->> 'status';
    missing jsonb;
begin
    if (status ~ '^[2-5][0-9][0-9]$') is not true then
        raise exception 'mesh.apply: a request needs a `reply` with a `status`' using errcode = 'invalid_parameter_value';
    end if;
    if ticket ? 'redo' then
        select e into missing from jsonb_array_elements(ticket #> '{redo,events}') as e
        where not exists (select from mesh.outbox o
                          where (o.event_id::text, o.event_type, o.partition_key) = (e ->> 'id', e ->> 'type', e ->> 'key')
                            and convert_from(o.payload, 'UTF8')::jsonb = (e ->> 'body')::jsonb)
        limit 1;
        if found then
            perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                       missing ->> 'type', missing ->> 'id'));
        end if;
    end if;
    if request ->> 'record' is not null and first_event is not null then
        insert into mesh.request (event_id, request) values (first_event, request ->> 'record') on conflict do nothing;
    end if;
    if request ->> 'key' is not null then
        insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
        select ticket ->> 'subscriber', request ->> 'key', decode(request ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
               status::smallint, coalesce(array_to_json(array_agg(array[name, value]))::text, '[]'), convert_to(coalesce(body, ''), 'UTF8')
        from (values ('location', reply ->> 'location'), ('mesh-awaited-key', reply ->> 'awaiting'),
                     ('content-type', case when body is not null then 'application/json' end)) as _ (name, value)
        where value is not null;
    end if;
end
$$;

create function mesh.original_time() returns timestamptz language sql stable
return (nullif(current_setting('mesh.delivery', true), '')::jsonb #>> '{redo,time}')::timestamptz;
comment on function mesh.original_time is 'When the lost transaction ran that a library is redoing; otherwise null';

create function mesh.continue_flow(key text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket  constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    flow    constant uuid := nullif(mesh.flow_id(key), '00000000-0000-0000-0000-000000000000');
    setting text;
begin
    if (ticket ? 'root') is not true then
        perform mesh.refuse('only a request can continue another flow: a delivery is in the flow of its event');
    elsif flow is null or key = '' then
        perform mesh.refuse(format('%L is not the key of a flow', key));
    end if;
    setting := set_config('mesh.delivery', (ticket || jsonb_build_object('flow', flow))::text, true);
    return 'null';
end
$$;
comment on function mesh.continue_flow is 'Puts the events of the claimed request into the flow that began with this key, or has this id';

-- An event without a cause is in the flow of its key, unless its request continues another.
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
        occurrence := mesh.uuid_of(substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3)
                                   || substr(uuid_send(gen_random_uuid()), 7), 7);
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

-- `event_type` is the oldest version of the first event that `mesh.apply` will publish, unless a trigger has published one already.
-- Inside a handler nothing is stored, because a replay runs that handler.
create function mesh.record_request(record text, event_type text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    ticket constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    root   constant uuid := ticket ->> 'root';
    major  constant smallint := substring(event_type from '[0-9]+$');
begin
    if ticket ->> 'outer' = '' and not mesh.has_bad_escape(record) then
        insert into mesh.request (event_id, request)
        values (coalesce((ticket ->> 'id')::uuid, case when major > 1 then mesh.derive_id(root, 'mesh.major.1', '', int2send(major)) end, root),
                record)
        on conflict do nothing;
    end if;
    return 'null';
end
$$;
comment on function mesh.record_request is 'Stores the HTTP request of the claimed publisher under its first event, for a replay';
