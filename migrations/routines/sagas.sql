-- Locks, reads and saves the state of a saga, for a step that runs in a library's transaction.

create or replace function mesh.lock_saga() returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    -- A library sends this call together with the claim, before it knows the claim's result.
    if current_setting('mesh.delivery', true) = 'false' then
        return 'null';
    end if;
    return mesh.lock_sagas(array[mesh.claimed_step()]) -> 0;
end
$$;
comment on function mesh.lock_saga is 'Locks and returns the state of the claimed step';

-- Locks and returns the states in the order of the tickets, with null for a delivery that is not claimed. A missing row is created,
-- because `for update` would not make two first steps wait for each other.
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

-- The advisory lock of a saga whose key is a UUID, given in lower case.
create or replace function mesh.saga_lock(saga text, key text) returns bigint language sql stable
return hashtextextended(concat_ws('/', 'mesh/saga', saga, key), 0);

-- It follows `mesh.apply`, because `quiet_from` lies after the last event that the step has scheduled.
create or replace function mesh.save_saga(key text, state text, version text, ended text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    perform mesh.save_sagas(array[mesh.claimed_step()], array[json_build_object(
        'key', key, 'state', state::json, 'version', version::integer, 'ended', ended::boolean)]);
    return 'null';
end
$$;
comment on function mesh.save_saga is
    'Stores the state that the claimed step has left, and cancels the deadlines of a saga that it has ended';

-- `sagas` has the `key`, `state`, `version` and `ended` that each step has left, and null for a step that has not run.
create or replace function mesh.save_sagas(tickets jsonb[], sagas json[]) returns void language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    problem text;
begin
    with step as materialized (
        select ticket, saga_left is not null as has_run, n.state as new_state, n.version as new_version, n.ended, s.*
        from unnest(tickets, sagas) as _ (ticket, saga_left)
        left join json_to_record(saga_left) as n (key text, state json, version integer, ended boolean) on true
        left join lateral (select * from mesh.saga_state s
                           where s.saga = ticket #>> '{step,saga}'
                             and s.key = (select coalesce(n.key, mesh.saga_key(ticket #>> '{step,saga}', ticket #>> '{step,key}')))
                           offset 0) s on true
        where ticket ? 'step'
    ), recorded as (
        insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
        select saga, ticket ->> 'subscriber', (ticket ->> 'occurrence')::uuid, key, state, version, steps from step where has_run
        on conflict do nothing
    ), cancelled as (
        delete from mesh.scheduled s using step
        where step.ended and step.quiet_from is null and s.partition_key = any (mesh.spellings(step.key))
          and ticket #> '{step,subscribers}' ? split_part(split_part(s.emitter, '@', 1), '/', 2) and s.cause_id <> (ticket ->> 'id')::uuid
        returning s.id
    ), saved as (
        update mesh.saga_state s
        set state = new_state, version = new_version, steps = s.steps + 1,
            quiet_from = case when ended then greatest(now(), (
                select max(due_at) from mesh.scheduled where partition_key = s.key and id not in (select id from cancelled))) end,
            keyed_by_field = case when ended then array(select jsonb_array_elements_text(ticket #> '{step,keyed_by_field}')) end
        from step where (s.saga, s.key) = (step.saga, step.key) and new_state is not null
    ), blank as (
        delete from mesh.saga_state s using step
        where (s.saga, s.key) = (step.saga, step.key) and step.state is null and new_state is null
    )
    select format('saga %s, key %s: the step has left no state, and one is stored', saga, key) into problem
    from step where has_run and new_state is null and state is not null limit 1;
    if found then
        perform mesh.refuse(problem);
    end if;
end
$$;

create or replace function mesh.read_saga(saga text, key text) returns text language sql stable
as $$
    select coalesce((select pg_catalog.json_build_object('state', s.state, 'version', s.version)::pg_catalog.text from mesh.saga_state s
                     where s.saga = read_saga.saga and s.key = (select mesh.saga_key(read_saga.saga, read_saga.key))
                       and s.state is not null), 'null')
$$;
comment on function mesh.read_saga is 'The stored state of a saga and its version, without a lock';

-- The ticket of the step that this transaction has claimed.
create or replace function mesh.claimed_step() returns jsonb language plpgsql stable set search_path = pg_catalog, pg_temp as $$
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

-- The key under which a saga's state is stored, which has the spelling of its first event.
create or replace function mesh.saga_key(saga text, key text) returns text language plpgsql stable
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
begin
    return coalesce((select * from mesh.stored_saga_key(saga, key)), key);
end
$$;

-- The spelling under which a saga's state is stored, if there is one. The planner inlines this into the query of a batch, which a
-- function that returns one value does not allow.
create or replace function mesh.stored_saga_key(saga text, key text) returns setof text language sql stable as $$
    select spelling from unnest(mesh.spellings(key)) with ordinality as _ (spelling, rank)
    where (rank = 1 or spelling <> key)
      and exists (select from mesh.saga_state s where s.saga = stored_saga_key.saga and s.key = spelling offset 0)
    order by rank limit 1
$$;
