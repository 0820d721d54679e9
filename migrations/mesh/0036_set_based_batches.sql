-- A library's batch of deliveries, steps or requests, in a number of statements that does not grow with it.
--
-- A batch never decides a failure: its members then run alone. So these functions only have to notice what is invalid or unusual,
-- and leave it to `mesh.claim_request` and `mesh.apply` to say what it is.
--
-- Their plans are made once, perhaps while the tables are empty. The `enable_` settings keep those plans on the indexes.

create function mesh.claim_requests(requests text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    service constant text := (select name from mesh.service);
    tickets jsonb[];
    lines   text;
    seeds   text;
    setting text;
begin
    if service is null or mesh.has_bad_escape(requests) or mesh.awaits_recovery() then
        return array_to_json(array_fill(null::text, array[json_array_length(requests::json)]));
    end if;

    select array_agg(case when r.is_usual and (k.lock is null or pg_try_advisory_xact_lock(hashtextextended(k.lock, 0))) then
               jsonb_strip_nulls(jsonb_build_object(
                   'service', service, 'subscriber', r.operation, 'emitter', r.operation, 'inherited', r.inherited,
                   'root', mesh.uuid_of(substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3)
                                        || substr(uuid_send(gen_random_uuid()), 7), 7),
                   'traceparent', case when length(r.traceparent) = 55
                                        and r.traceparent ~ '^00-[0-9a-f]+-[0-9a-f]+-[0-9a-f][0-9a-f]$' then r.traceparent end,
                   'key', r.key, 'fingerprint', encode(k.fingerprint, 'hex'),
                   'digest', mesh.digest(convert_to(k.lock, 'UTF8')) || '.' || mesh.digest(convert_to(k.lock, 'UTF8') || k.fingerprint),
                   'record', case when r.recorded then '{' || concat_ws(',',
                       '"mesh.route":' || to_json(r.route),
                       '"mesh.path":' || (select json_object_agg(p.key, p.value) from jsonb_each_text(r.path) p where p.value is not null),
                       '"mesh.body":' || r.body) || '}' end))
           end order by r.ordinality)
    into tickets
    from (
        select g.*, header.key, context.inherited,
               g.route is not null and g.rerun is null and length(g.operation) <= 128 and g.operation collate "C" ~ '^[!#$&-?A-~]+$'
               and context.is_valid
               and (header.key is null or length(header.key) <= 255 and header.key collate "C" ~ '^[!#-~][!-~]*$'
                    and row_number() over (partition by header.key collate "C" order by g.ordinality) = 1) as is_usual
        from rows from (json_to_recordset(requests::json) as (
                 operation text, route text, path jsonb, body json, context jsonb, traceparent text, idempotency_key text,
                 recorded boolean, rerun text)) with ordinality as g,
             -- A quoted key with an escape keeps its quotes here, and so runs alone.
             lateral (select case when not starts_with(g.idempotency_key, '"') then g.idempotency_key
                                  else coalesce(substring(g.idempotency_key from E'^"([^"\\\\]*)"$'), g.idempotency_key) end
                      offset 0) as header (key),
             lateral (select jsonb_object_agg('ce-ctx' || name, value),
                             count(*) <= 8 and coalesce(sum(length(name) + length(value)), 0) <= 512
                             and bool_and(length(name) <= 17 and name collate "C" ~ '^[a-z0-9]+$' and length(value) <= 128
                                          and coalesce(value, '') collate "C" ~ '^[!#$&-~]+$') is not false
                      from jsonb_each_text(g.context) as _ (name, value)) as context (inherited, is_valid)
    ) as r
    left join lateral (
        select concat_ws(chr(31), 'mesh/http', r.operation, r.key),
               sha256(convert_to(jsonb_build_array(
                   split_part(r.route, ' ', 1), r.operation, nullif(r.path, '{}'), r.body::jsonb, r.inherited)::text, 'UTF8'))
        where r.key is not null offset 0
    ) as k (lock, fingerprint) on true;

    -- This statement begins after the locks, and so sees the reply of each request that has held one.
    select string_agg(case when is_new then ticket::text else 'false' end, chr(10) order by place),
           string_agg(case when is_new then '{"seed":"' || mesh.derive_id(
               (ticket ->> 'root')::uuid, 'mesh.named.1', service || '/' || (ticket ->> 'subscriber'), 'seed') || '"}'
               else 'null' end, ',' order by place)
    into lines, seeds
    from unnest(tickets) with ordinality as _ (ticket, place),
         lateral (select ticket is not null and not exists (
                      select from mesh.idempotency i
                      where i.operation = ticket ->> 'subscriber' and i.key = ticket ->> 'key' offset 0) and not exists (
                      select from mesh.idempotency i
                      where i.operation = ticket ->> 'subscriber' and i.key = 'restored ' || split_part(ticket ->> 'digest', '.', 1) offset 0)
                  offset 0) as n (is_new);

    if strpos(seeds, 'seed') > 0 then
        perform mesh.await_apply();
    end if;
    setting := set_config('mesh.deliveries', lines, true);
    setting := set_config('mesh.delivery', '"batch"', true);
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', '30s', true);
    end if;
    return '[' || coalesce(seeds, '') || ']';
end
$$;
comment on function mesh.claim_requests is 'Begins the requests of a batch, except those that have to run alone';

-- Returns the states in the order of the tickets, and null for a delivery that is not claimed.
create function mesh.lock_sagas(tickets jsonb[]) returns json language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    keys   text[];
    states jsonb;
begin
    -- Two first steps that spell a UUID differently would otherwise create a row each.
    perform pg_advisory_xact_lock(hashtextextended(lock, 0))
    from (select concat_ws('/', 'mesh/saga', t #>> '{step,saga}', lower(t #>> '{step,key}')) from unnest(tickets) as t
          where cardinality(mesh.spellings(t #>> '{step,key}')) > 1 order by 1) as _ (lock);
    keys := array(select case when t ? 'step' then mesh.saga_key(t #>> '{step,saga}', t #>> '{step,key}') end from unnest(tickets) as t);
    with locked as (
        insert into mesh.saga_state as s (saga, key)
        select t #>> '{step,saga}', key from unnest(tickets, keys) as _ (t, key) where key is not null order by key
        on conflict (saga, key) do update set steps = s.steps
        returning s.key, json_build_object('key', s.key, 'state', s.state, 'version', s.version)::text as state
    )
    select jsonb_object_agg(key, state) into states from locked;
    return array_to_json(array(select (states ->> key)::json from unnest(keys) as key));
end
$$;

-- `sagas` has the `key`, `state`, `version` and `ended` that each step has left, and null for a step that has not run.
create function mesh.save_sagas(tickets jsonb[], sagas json[]) returns void language plpgsql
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

create or replace function mesh.lock_saga() returns text language sql
return (mesh.lock_sagas(array[mesh.claimed_step()]) -> 0)::text;

create or replace function mesh.save_saga(key text, state text, version text, ended text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    perform mesh.save_sagas(array[mesh.claimed_step()], array[json_build_object(
        'key', key, 'state', state::json, 'version', version::integer, 'ended', ended::boolean)]);
    return 'null';
end
$$;

-- It has no settings of its own, because the survey would take them for the caller's.
create function mesh.begin_batch(wants_survey text) returns text language plpgsql as $$
declare
    tickets  constant text[] := pg_catalog.string_to_array(pg_catalog.current_setting('mesh.deliveries'), pg_catalog.chr(10));
    first    constant jsonb := (pg_catalog.array_remove(tickets, 'false'))[1];
    is_plain constant boolean := mesh.has_plain_schema();
    survey   constant json := case when wants_survey::boolean or not is_plain then mesh.survey_session() end;
begin
    -- A handler that waits for a lock holds up the others. It waits without this limit when it runs alone.
    set local lock_timeout = '100ms';
    return pg_catalog.json_build_object('is_plain', is_plain, 'survey', survey, 'within_ms', first -> 'batch',
                                        'states', case when first ? 'step' then mesh.lock_sagas(tickets::jsonb[]) end);
end
$$;
comment on function mesh.begin_batch is 'Prepares the claimed batch for its handlers, and locks the states of its steps';

-- The next three functions are parts of the query in `mesh.stage_effects`, into which the planner inlines them.

-- The effects of one member. `number` counts them from 1, and `ordinal` those with an event from 0.
create function mesh.effects_of(effects json)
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

-- The headers that an event inherits, with the context that its handler has `added`. A due time of its own replaces an inherited one.
create function mesh.context_headers(inherited jsonb, added jsonb, has_due_time boolean)
returns table (headers text[], is_valid boolean) language sql stable as $$
    select array_agg(array[name, value] order by name collate "C") filter (where name <> 'ce-duetime' or not has_due_time),
           count(*) filter (where name <> 'ce-duetime') <= 8
           and coalesce(sum(length(name) - 6 + length(value)) filter (where name <> 'ce-duetime'), 0) <= 512
           and bool_and(length(name) <= 23 and name collate "C" ~ '^ce-(ctx[a-z0-9]+|duetime)$' and length(value) <= 128
                        and coalesce(value, '') collate "C" ~ case name when 'ce-duetime' then '^[0-9T:.Z-]{24}$' else '^[!#$&-~]+$' end)
               is not false
    from jsonb_each_text(case when added is null then inherited else coalesce(inherited, '{}') || coalesce(
        (select jsonb_object_agg('ce-ctx' || key, value) from jsonb_each(added)), '{}') end) as _ (name, value)
$$;

-- The first event that a request publishes. It has the request's own id as its occurrence, and causes the later ones.
create function mesh.first_event(root uuid, effects json) returns table (number bigint, key text, id uuid) language sql stable as $$
    select number, effect ->> 'key',
           case major when 1 then root else mesh.derive_id(root, 'mesh.major.1', '', int2send(major)) end
    from json_array_elements(effects) with ordinality as _ (effect, number),
         cast(substr(split_part(effect ->> 'type', '.', 3), 2) as smallint) as major
    where root is not null and effect ->> 'do' = 'publish' limit 1
$$;

-- `event` is the type without its major version, and `place` that of the effect's delivery or request in its batch.
create type mesh.effect as (
    place bigint, action text, event text, key text, versions mesh.staged[], due timestamptz, flow uuid, caused_by uuid, emitter text,
    is_valid boolean
);

-- Gives each effect the id and the headers that `mesh.stage_under` would. It relies on the settings of `mesh.apply_batch`.
-- Each `offset 0` keeps the planner from computing a value again wherever it is used.
create function mesh.stage_effects(tickets jsonb[], members json[]) returns mesh.effect[] language plpgsql as $$
declare
    is_declared constant boolean := exists (select from mesh.declaration where paused_until is null or paused_until < now());
begin
    return array(
        select row(
            m.place, e.action, coalesce(e.event, kind.name), e.key,
            case when e.older is null then array[newest.version]
                 else array(select mesh.older_version(m.ticket, newest.version, o) from json_array_elements(e.older) as o)
                      || newest.version end,
            coalesce(e.due_at, clock_timestamp() + make_interval(secs => e.delay_ms / 1000)), line.flow, cause.id, m.emitter || m.build,
            m.ticket <> 'false' and e.is_valid and context.is_valid and line.hops <= 32
            and '00000000-0000-0000-0000-000000000000' <> all (array[cause.flow, line.flow]) and case
                when e.action = 'cancel'
                    then not is_declared or exists (select from mesh.declared_event d where starts_with(d.event_type, e.event || '.'))
                when m.root is null then m.ticket -> 'publishes' ? e.type
                when is_declared then exists (select from mesh.declared_event d
                                              where d.event_type = e.type and m.ticket ->> 'emitter' = any (d.emitters) offset 0)
                else e.type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
                     and split_part(e.type, '.', 1) = m.service and length(split_part(e.type, '.', 2)) <= 32
            end
        )::mesh.effect
        from (
            select place, ticket, member -> 'effects' as effects, ticket ->> 'service' as service, (ticket ->> 'root')::uuid as root,
                   ticket ->> 'service' || '/' || split_part(ticket ->> 'emitter', '@', 1) as emitter,
                   coalesce(substring(ticket ->> 'emitter' from '@.*'), '@0') as build,
                   coalesce((ticket ->> 'flow')::uuid, mesh.flow_id(member ->> 'flow')) as flow
            from unnest(tickets, members) with ordinality as _ (ticket, member, place) where member is not null offset 0
        ) as m
        left join mesh.first_event(m.root, m.effects) as first on true
        cross join mesh.effects_of(m.effects) as e
        cross join mesh.context_headers(m.ticket -> 'inherited', e.context, e.due_at is not null) as context
        cross join lateral (
            select split_part(e.type, '.', 1) || '.' || split_part(e.type, '.', 2) as name, mesh.bucket(e.key) as bucket,
                   substr(split_part(e.type, '.', 3), 2)::smallint as major,
                   case when e.number = first.number then m.root
                        else mesh.derive_id(coalesce(m.root, (m.ticket ->> 'occurrence')::uuid), 'mesh.event.1', m.emitter,
                                            int4send(e.ordinal)) end as occurrence
            offset 0
        ) as kind
        cross join lateral (
            select case when e.number > first.number then first.id else (m.ticket ->> 'id')::uuid end as id,
                   coalesce(m.flow, mesh.flow_id(e.key)) as flow
            offset 0
        ) as cause
        cross join lateral (
            select case kind.major when 1 then kind.occurrence
                        else mesh.derive_id(kind.occurrence, 'mesh.major.1', '', int2send(kind.major)) end as id,
                   case when e.starts_flow then mesh.flow_id(e.key) else cause.flow end as flow,
                   case when e.starts_flow then coalesce(m.flow, mesh.flow_id(first.key)) end as starter,
                   -- A flow in which time passes is recurring, and no loop.
                   case when cause.id is null then 0
                        when m.root is not null or e.delay_ms >= 0.001 or date_trunc('milliseconds', e.due_at)
                             > coalesce((m.ticket #>> '{inherited,ce-duetime}')::timestamptz, '-infinity') then 1
                        else (m.ticket ->> 'hops')::integer + 1 end as hops
            offset 0
        ) as line
        cross join lateral (
            select row(line.id, e.type, e.key, kind.bucket, array_to_json(
                array[['ce-specversion', '1.0'], ['ce-id', line.id::text], ['ce-source', 'urn:mesh:' || m.service], ['ce-type', e.type],
                      ['ce-subject', e.key], ['ce-datacontenttype', 'application/json'], ['content-type', 'application/json'],
                      ['ce-dataschema', concat_ws(':', 'urn:mesh:schema', kind.name, kind.major, e.revision)],
                      ['ce-correlationid', line.flow::text], ['ce-partitionkey', e.key], ['ce-emitter', m.emitter || m.build],
                      ['mesh-hops', line.hops::text]]
                || case when cause.id is not null then array[['ce-causationid', cause.id::text]] end
                || case when kind.major > 1 then array[['ce-occurrenceid', kind.occurrence::text]] end
                || case when m.ticket ? 'traceparent' then array[['ce-traceparent', m.ticket ->> 'traceparent']] end
                || context.headers
                || case when e.due_at is not null
                        then array[['ce-duetime', to_char(e.due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')]] end
                || case when e.action = 'schedule' then array[['ce-scheduled', 'true']] end
                || case when e.number = first.number and m.ticket ? 'digest' then array[['ce-requestdigest', m.ticket ->> 'digest']] end
                || case when line.starter <> line.flow then array[['ce-startedby', line.starter::text]] end)::text,
                e.data::text)::mesh.staged as version
            offset 0
        ) as newest
        order by m.place, e.number
    );
end
$$;

-- Cancels and schedules as if in the order of the effects.
create function mesh.apply_schedules(effects mesh.effect[]) returns void language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
begin
    delete from mesh.scheduled s using unnest(effects) e
    where e.action = 'cancel' and s.partition_key = any (mesh.spellings(e.key)) and s.event = e.event;

    with kept as (
        select e.* from (
            select *, max(ordinality) filter (where action = 'cancel') over (
                          partition by event, case when cardinality(mesh.spellings(key)) > 1 then lower(key) else key end) as cancelled_at
            from unnest(effects) with ordinality where action <> 'publish'
        ) as e
        where e.action = 'schedule' and e.ordinality > coalesce(e.cancelled_at, 0)
          -- When a lost transaction is repeated late, the stream may already hold what it scheduled.
          and not exists (select from mesh.outbox_sent s where s.event_id = (e.versions[1]).id offset 0)
    ), keyed as (
        insert into mesh.key_version (partition_key, version)
        select distinct key, 0 from kept
        where not exists (select from mesh.key_version k where k.partition_key = kept.key offset 0) order by key
        on conflict do nothing
    )
    insert into mesh.scheduled
        (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
    select due, event, key, flow, caused_by, emitter, columns.*
    from kept, lateral (select array_agg(v.id), array_agg('evt.' || v.event_type || '.' || v.bucket), array_agg(v.event_type),
                               array_agg(v.headers), array_agg(convert_to(v.body, 'UTF8'))
                        from unnest(versions) v) as columns
    order by kept.ordinality;
end
$$;

-- Records the requests under their first events, and stores their replies. It relies on the settings of `mesh.apply_batch`.
create function mesh.finish_requests(tickets jsonb[], members json[], effects mesh.effect[]) returns void language plpgsql as $$
begin
    insert into mesh.request (event_id, request)
    select distinct on (e.place) (e.versions[1]).id, tickets[e.place] ->> 'record'
    from unnest(effects) with ordinality e where e.action = 'publish' and tickets[e.place] ? 'record'
    order by e.place, e.ordinality
    on conflict do nothing;

    insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
    select ticket ->> 'subscriber', ticket ->> 'key', decode(ticket ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
           -- The column refuses the null that a bad status becomes.
           case when reply ->> 'status' ~ '^[2-5][0-9][0-9]$' then (reply ->> 'status')::smallint end,
           coalesce(array_to_json(
               case when reply ->> 'location' is not null then array[['location', reply ->> 'location']] end
               || case when reply ->> 'awaiting' is not null then array[['mesh-awaited-key', reply ->> 'awaiting']] end
               || case when reply -> 'body' is not null then array[['content-type', 'application/json']] end)::text, '[]'),
           convert_to(coalesce((reply -> 'body')::text, ''), 'UTF8')
    from unnest(tickets, members) as _ (ticket, member), lateral (select member -> 'reply' offset 0) as r (reply)
    where ticket ? 'key' and member is not null;
end
$$;

create function mesh.apply_batch(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    tickets constant jsonb[] := string_to_array(nullif(current_setting('mesh.deliveries', true), ''), chr(10));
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
comment on function mesh.apply_batch is 'Applies the effects, replies and saga states of a batch, and releases the claims that it has left';

-- What the sidecar has to know of deliveries before and after it posts them.
create function mesh.look_up(event_ids uuid[], subscribers text[], keys text[])
returns table (is_settled boolean, has_dead_letter boolean, is_rebuilding boolean, server text) language plpgsql stable
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
begin
    return query
    select (select i.no_effect is distinct from 'dead_letter' from mesh.inbox i
            where i.event_id = d.event_id and i.subscriber = d.subscriber),
           exists (select from mesh.blocked(d.subscriber, d.key, d.event_id)),
           d.subscriber in (select subscriber from mesh.rebuild where state in ('resetting', 'feeding')),
           (select extract(epoch from pg_postmaster_start_time())::text)
    from unnest(event_ids, subscribers, keys) with ordinality as d (event_id, subscriber, key, position)
    order by d.position;
end
$$;

-- A role that was granted the functions one by one keeps working. These act with the caller's own rights.
grant execute on function mesh.claim_requests, mesh.lock_sagas, mesh.save_sagas, mesh.begin_batch, mesh.effects_of,
    mesh.context_headers, mesh.first_event, mesh.stage_effects, mesh.apply_schedules, mesh.finish_requests, mesh.apply_batch,
    mesh.look_up to public;
