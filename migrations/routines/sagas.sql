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

-- Locks and returns the states in the order of the tickets, with null for a delivery that is not claimed. All are steps of one saga.
create or replace function mesh.lock_sagas(tickets jsonb[]) returns json language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    saga   text;
    keys   text[] := '{}';
    taken  text[] := '{}';
    states json[] := '{}';
    locked record;
begin
    for place in 1 .. coalesce(cardinality(tickets), 0) loop
        saga := coalesce(saga, tickets[place] -> 'step' ->> 'saga');
        keys[place] := tickets[place] -> 'step' ->> 'key';
        states[place] := null;
    end loop;
    for locked in select * from mesh.lock_saga_rows(saga, keys) loop
        if locked.key = any (taken) then
            raise cardinality_violation using message = format('saga %s, key %s: a batch has two steps for this state', saga, locked.key);
        end if;
        taken := array_append(taken, locked.key);
        states[locked.place] := json_build_object('key', locked.key, 'state', locked.state, 'version', locked.version);
    end loop;
    return array_to_json(states);
end
$$;

-- Locks a state for each of `keys` that is not null. `place` is the key's position. The fixed order keeps two batches from deadlocking.
create or replace function mesh.lock_saga_rows(saga text, keys text[])
returns table (place integer, key text, state json, version integer, steps bigint) language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
begin
    return query
    select asked.place::integer, locked.key, locked.state, locked.version, locked.steps
    from (select * from unnest(keys) with ordinality as k (key, place) where k.key is not null
          order by lower(k.key collate "C"), k.key collate "C" offset 0) as asked,
         mesh.lock_saga_row(saga, asked.key) as locked;
end
$$;

-- Every step locks its state here, in every language. A missing row is created, because `for update` would not make two first steps
-- wait for each other. It relies on the settings of `mesh.lock_saga_rows` or `mesh.claim_all`.
create or replace function mesh.lock_saga_row(saga_name text, asked text) returns mesh.saga_state language plpgsql as $$
declare
    spellings constant text[] := mesh.spellings(asked);
    own_key   text := asked;
    locked    mesh.saga_state;
    nothing   text;
begin
    if cardinality(spellings) > 1 then
        -- Two first steps that spell a UUID differently would otherwise create a row each.
        nothing := pg_advisory_xact_lock(mesh.saga_lock(saga_name, spellings[2]));
        select s.key into own_key from mesh.saga_state s where s.saga = saga_name and s.key = any (spellings)
        order by s.key <> asked limit 1;
        if not found then
            -- No other spelling would find a key in mixed case.
            own_key := case when asked = spellings[3] then asked else spellings[2] end;
            if mesh.has_one_snapshot() then
                insert into mesh.saga_state (saga, key) select saga_name, unnest(spellings) on conflict do nothing;
                delete from mesh.saga_state s where s.saga = saga_name and s.key = any (spellings);
            end if;
        end if;
    end if;
    insert into mesh.saga_state as s (saga, key) values (saga_name, own_key)
    on conflict (saga, key) do update set steps = s.steps
    returning s.* into locked;
    return locked;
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
        select ticket, saga_left is not null as has_run, n.state as new_state, n.version as new_version, n.ended, s.*,
               case when n.ended then mesh.spellings(s.key) end as spellings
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
        where step.ended and step.quiet_from is null and s.partition_key = any (step.spellings || (ticket #>> '{step,key}'))
          and ticket #> '{step,subscribers}' ? split_part(split_part(s.emitter, '@', 1), '/', 2) and s.cause_id <> (ticket ->> 'id')::uuid
        returning s.id
    ), saved as (
        update mesh.saga_state s
        set state = new_state, version = new_version, steps = s.steps + 1, flow_id = (ticket ->> 'flow')::uuid,
            quiet_from = case when ended then greatest(now(), (
                select max(due_at) from mesh.scheduled
                where partition_key = any (step.spellings) and id not in (select id from cancelled))) end,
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

-- A negative version marks a state whose personal fields have expired. No step can load such a state, but it can still be read.
create or replace function mesh.read_saga(saga text, key text) returns text language sql stable
as $$
    select coalesce((select pg_catalog.json_build_object('state', s.state, 'version', pg_catalog.abs(s.version),
                                                         'expired', s.version < 0)::pg_catalog.text
                     from mesh.saga_state s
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

-- The key under which a saga's state is stored, which is in upper case only if that of its first event was.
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
