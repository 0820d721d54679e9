-- Routines that only an earlier release calls. One can be deleted after a release in which its comment begins with `Unused`.

create or replace function mesh.effects_of(effects json)
returns table (action text, type text, revision integer, key text, data json, older json, context jsonb, delay_ms numeric,
               due_at timestamptz, event text, starts_flow boolean, number bigint, ordinal integer, is_valid boolean)
language sql stable as $$
    select "do", type, coalesce(revision, 1), key, data, older, context, delay_ms, due_at, event, starts_flow, ordinality,
           (count(*) filter (where "do" <> 'cancel') over (order by ordinality) - 1)::integer,
           case "do"
               when 'publish' then num_nonnulls(delay_ms, due_at) = 0
               when 'schedule' then starts_flow is not true and num_nonnulls(delay_ms, due_at) = 1
                                    and coalesce(delay_ms between 0 and 3e13, due_at between '0001-01-01Z' and '9999-12-31Z')
               when 'cancel' then starts_flow is not true and event collate "C" ~ '^[a-z0-9_]+[.][a-z0-9_]+$'
           end
           and length(key) <= 128 and key collate "C" ~ '^[!#$&-~]+$' and coalesce(revision, 1) between 0 and 65535
           and case when "do" = 'cancel' or mesh.is_plain_body(data) then true else data is not null and mesh.body_problem(data) is null end
    from rows from (json_to_recordset(effects) as (
        "do" text, type text, revision integer, key text, data json, older json, context jsonb, delay_ms numeric, due_at timestamptz,
        event text, starts_flow boolean)) with ordinality
$$;
comment on function mesh.effects_of is 'Unused, except by a batch that is running during the upgrade from 0.3.0';

create or replace function mesh.first_event(root uuid, effects json) returns table (number bigint, key text, id uuid) language sql stable as $$
    select number, effect ->> 'key', mesh.version_id(root, major)
    from json_array_elements(effects) with ordinality as _ (effect, number),
         cast(substr(split_part(effect ->> 'type', '.', 3), 2) as smallint) as major
    where root is not null and effect ->> 'do' = 'publish' limit 1
$$;
comment on function mesh.first_event is 'Unused, except by a batch that is running during the upgrade from 0.3.0';

create or replace function mesh.claim_key(operation text, header text, fingerprint bytea, out key text, out digest text, out answer text)
language sql set search_path = pg_catalog, pg_temp as $$
    select * from mesh.claim_scoped_key(operation, header, fingerprint, null, null)
$$;
comment on function mesh.claim_key is 'Unused, except by a request that is running during the upgrade from 0.5.0';

create or replace function mesh.look_up(event_ids uuid[], subscribers text[], keys text[])
returns table (is_settled boolean, has_dead_letter boolean, is_rebuilding boolean, server text) language plpgsql volatile
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    rebuilding constant text[] := array(select subscriber from mesh.rebuild where state in ('resetting', 'feeding'));
begin
    server := extract(epoch from pg_postmaster_start_time());
    if cardinality(event_ids) = 1 then
        -- A query that knows the id when it starts opens one partition of the inbox, and not all of them.
        return query
        select state.*, subscribers[1] = any (rebuilding), server from mesh.delivery_state(event_ids[1], subscribers[1], keys[1]) as state;
    else
        return query
        select state.*, delivery.subscriber = any (rebuilding), server
        from unnest(event_ids, subscribers, keys) with ordinality as delivery (event_id, subscriber, key, position),
             mesh.delivery_state(delivery.event_id, delivery.subscriber, delivery.key) as state
        order by delivery.position;
    end if;
end
$$;
comment on function mesh.look_up is 'Unused, except by the sidecars of 0.5.0 and earlier';

create or replace function mesh.delivery_state(event_id uuid, subscriber text, key text)
returns table (is_settled boolean, has_dead_letter boolean) language sql stable as $$
    select (select i.no_effect is distinct from 'dead_letter' from mesh.inbox i
            where i.event_id = delivery_state.event_id and i.subscriber = delivery_state.subscriber),
           exists (select from mesh.blocked(subscriber, key, event_id))
$$;
comment on function mesh.delivery_state is 'Unused, except by the sidecars of 0.5.0 and earlier';
