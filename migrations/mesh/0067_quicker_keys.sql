-- `cargo xtask routines` has generated this migration from migrations/routines.

create or replace function mesh.is_hyphenated_uuid(spelled text) returns boolean language sql immutable
return spelled collate "C" like '________-____-____-____-____________'
       and spelled collate "C" ~ '^[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+-[0-9a-fA-F]+$';

create or replace function mesh.apply_step(work text, outcome text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    ticket      constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    applied     constant text := mesh.apply_ordinary(work);
    saga_name   constant text := ticket #>> '{step,saga}';
    saga_left   constant json := outcome;
    own_key     constant text := saga_left ->> 'key';
    new_state   constant json := saga_left -> 'state';
    has_ended   constant boolean := saga_left ->> 'ended';
    is_ordinary boolean := json_typeof(new_state) = 'object';
    fields      text[];
begin
    if has_ended then
        perform from mesh.scheduled s where s.partition_key = any (mesh.spellings(own_key) || (ticket #>> '{step,key}')) limit 1;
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
            set state = new_state, version = (saga_left ->> 'version')::integer, steps = s.steps + 1, keyed_by_field = fields,
                quiet_from = case when has_ended then now() end
            where s.saga = saga_name and s.key = own_key;
            return applied;
        end if;
    end if;
    perform mesh.save_sagas(array[mesh.claimed_step()], array[saga_left]);
    return applied;
end
$$;
comment on function mesh.apply_step is 'Applies the effects of the claimed step, and stores the state that it has left';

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
        set state = new_state, version = new_version, steps = s.steps + 1,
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
