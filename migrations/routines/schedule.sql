-- Schedules events, and cancels them.

create or replace function mesh.schedule(event_type text, key text, body json, delay interval default null, due_at timestamptz default null,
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
comment on function mesh.schedule(text, text, json, interval, timestamptz, jsonb, text, integer) is
    'Schedules an event, in the transaction of the caller. Returns its id';

-- The next three are the same overloads as `mesh.publish` has.
create or replace function mesh.schedule(event_type mesh.event_type, key text, body jsonb, delay interval default null,
                              due_at timestamptz default null, cause jsonb default null, emitter text default 'sql',
                              revision integer default 1)
returns uuid language sql
return mesh.schedule(event_type::text, key, body::json, delay, due_at, cause, emitter, revision);

create or replace function mesh.schedule(event_type text, key anynonarray, body json, delay interval default null,
                              due_at timestamptz default null, cause jsonb default null, emitter text default 'sql',
                              revision integer default 1)
returns uuid language sql
as 'select mesh.schedule(event_type, key::pg_catalog.text, body, delay, due_at, cause, emitter, revision)';

create or replace function mesh.schedule(event_type mesh.event_type, key anynonarray, body jsonb, delay interval default null,
                              due_at timestamptz default null, cause jsonb default null, emitter text default 'sql',
                              revision integer default 1)
returns uuid language sql
as 'select mesh.schedule(event_type::pg_catalog.text, key::pg_catalog.text, body::pg_catalog.json, delay, due_at, cause, emitter,
                         revision)';

-- Schedules the versions of one event that is staged already.
create or replace function mesh.schedule_staged(versions mesh.staged[], due timestamptz, flow uuid, caused_by uuid, emitter text) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    first constant mesh.staged := versions[1];
begin
    -- When a lost transaction is repeated late, the stream may already hold what it scheduled.
    if exists (select from mesh.outbox_sent s where s.event_id = first.id) then
        return;
    end if;
    insert into mesh.key_version (partition_key, version)
    select first.key, 0 where not exists (select from mesh.key_version k where k.partition_key = first.key)
    on conflict do nothing;
    insert into mesh.scheduled
        (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
    select due, regexp_replace(first.event_type, '[.]v[0-9]+$', ''), first.key, flow, caused_by, emitter, array_agg(v.id),
           array_agg('evt.' || v.event_type || '.' || v.bucket), array_agg(v.event_type), array_agg(v.headers),
           array_agg(convert_to(v.body, 'UTF8'))
    from unnest(versions) v;
end
$$;

-- It refuses a name that is not declared, because that can never match.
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
        raise exception 'mesh.cancel_scheduled: % is not declared: correct it; the service declares %', name,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)
            using errcode = 'invalid_parameter_value';
    end if;
    return cancelled;
end
$$;
comment on function mesh.cancel_scheduled(text, text) is
    'Cancels the scheduled events of a type, in any major version, and key. Returns how many';

-- Takes a key of any other type.
create or replace function mesh.cancel_scheduled(event_type text, key anynonarray) returns integer language sql
as 'select mesh.cancel_scheduled(event_type, key::pg_catalog.text)';

-- Cancels and schedules for a whole batch, as if in the order of the effects.
create or replace function mesh.apply_schedules(effects mesh.effect[]) returns void language plpgsql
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
