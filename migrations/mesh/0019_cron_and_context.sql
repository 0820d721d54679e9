-- Cron schedules, and the context of a flow in `mesh.publish`.

create table mesh.cron (
    name       text        not null,
    next_at    timestamptz not null,
    updated_at timestamptz not null,
    constraint cron_pkey primary key (name)
);
comment on table mesh.cron is 'The next run of each cron schedule; it advances in the transaction that publishes a run';

-- A role that was granted the tables one by one keeps working: it may do to the new one what it may do to the dead letters.
do $$
declare
    given record;
begin
    for given in
        select a.privilege_type, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as grantee
        from pg_class c, aclexplode(c.relacl) a
        where c.oid = 'mesh.dead_letter'::regclass and a.grantee <> c.relowner
    loop
        execute format('grant %s on mesh.cron to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;

-- The headers that a new event takes from its cause and from `mesh.set_context`, as pairs of name and value. The limits are
-- those of `envelope::FlowContext`.
create function mesh.inherited_headers(cause jsonb) returns text[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    inherited jsonb;
    context   record;
begin
    select coalesce(jsonb_object_agg(name, value), '{}') into inherited
    from (select case when cause ? 'specversion' then 'ce-' else '' end || lower(name collate "C"),
                 case when cause ? 'specversion' then value #>> '{}'
                      else mesh.header_value(coalesce(value ->> 0, value #>> '{}')) end collate "C"
          from jsonb_each(cause) as _ (name, value)
          where name collate "C" ~* '^(ce-)?(ctx|duetime)') as header (name, value)
    where name ~ '^ce-ctx[a-z0-9]{1,17}$' and value <> '' or name = 'ce-duetime' and value ~ '^[0-9T:.Z-]{24}$';
    inherited := inherited || coalesce(nullif(current_setting('mesh.context', true), ''), '{}')::jsonb;

    select count(*) as entries, sum(length(substr(key, 7)) + length(value)) as bytes,
           min(substr(key, 7)) filter (where (value collate "C" ~ '^[!#$&-~]{1,128}$') is not true) as invalid
    into context
    from jsonb_each_text(inherited - 'ce-duetime');
    if context.invalid is not null then
        perform mesh.refuse(format('the context value `%s` must be 1 to 128 visible ASCII characters without %% and "',
                                   context.invalid));
    elsif context.entries > 8 or context.bytes > 512 then
        perform mesh.refuse('the context may have at most 8 values, and 512 bytes of names and values');
    end if;
    return (select array_agg(array[key, value] order by key collate "C") from jsonb_each_text(inherited));
end
$$;

create function mesh.set_context(name text, value text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    context constant jsonb := coalesce(nullif(current_setting('mesh.context', true), ''), '{}');
begin
    if (name collate "C" ~ '^[a-z0-9]{1,17}$') is not true then
        perform mesh.refuse(format('bad context name %L: it must be 1 to 17 lower-case letters and digits', left(name, 200)));
    end if;
    perform set_config('mesh.context', (context || jsonb_build_object('ce-ctx' || name, value))::text, true);
    -- Refuses a bad value here, and not at a later publish.
    perform mesh.inherited_headers(null);
end
$$;
comment on function mesh.set_context is 'Sets a context value for each later mesh.publish of this transaction';

-- These write nothing but settings.
grant execute on function mesh.inherited_headers, mesh.set_context to public;

-- As before, with the inherited headers.
create or replace function mesh.publish(event_type text, key text, body json, cause jsonb default null, emitter text default 'sql',
                                        revision integer default 1)
returns uuid language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
#variable_conflict use_variable
declare
    parts   constant text[] := regexp_match(event_type collate "C",
                                            '^([a-z][a-z0-9_]{0,31})[.]([a-z][a-z0-9_]{0,31})[.]v([1-9][0-9]{0,2})$');
    service constant text := (select name from mesh.service);
    major   constant integer := parts[3];
    problem text;
    place   record;
    id      uuid;
    bucket  integer;
    lines   text;
    held    mesh.held_event;
    context text[];
begin
    problem := case
        when service is null then 'this database belongs to no service yet: run `meshctl relay SERVICE migrate`'
        when parts is null then format('the type %L is not of the form <domain>.<event>.v<major>', event_type)
        when parts[1] <> service then format('the service %s cannot publish an event of the domain %s', service, parts[1])
        when (key collate "C" ~ '^[!#$&-~]{1,128}$') is not true
            then format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "', left(key, 200))
        when (emitter collate "C" ~ '^[!#$&-?A-~]{1,128}(@[!#$&-~]{1,128})?$') is not true
            then format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200))
        when (revision between 0 and 65535) is not true then format('bad revision %L: it must be 0 to 65535', revision)
        when body is null then 'the body is not one JSON object'
        else mesh.body_problem(body)
    end;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;
    place := mesh.lineage(key, cause, service || '/' || split_part(emitter, '@', 1));
    id := case when major = 1 then place.occurrence
               else mesh.derive_id(place.occurrence, 'mesh.major.1', '', int2send(major::smallint)) end;
    if exists (select from mesh.held_event h
               join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
               where h.partition_key = key and (d.state <> 'discarded' or h.event_id = id)) then
        delete from mesh.held_event h using mesh.dead_letter d
        where d.event_id = h.letter_event_id and d.subscriber = h.subscriber and d.state <> 'discarded'
          and (h.event_id, h.event_type, h.partition_key) = (id, publish.event_type, key)
          and convert_from(h.payload, 'UTF8')::jsonb = body::jsonb
        returning h.* into held;
        if not found then
            perform mesh.refuse(format(
                'the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', key));
        end if;
        delete from mesh.dead_letter d
        where d.event_id = held.letter_event_id and d.subscriber = held.subscriber
          and not exists (select from mesh.held_event h where h.letter_event_id = d.event_id and h.subscriber = d.subscriber);
        return id;
    end if;
    bucket := mesh.bucket(key);
    if current_setting('mesh.context', true) <> '' or cause::text collate "C" ~* '"(ce-)?(ctx|duetime)' then
        context := mesh.inherited_headers(cause);
    end if;
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    select array_to_json(array_agg(array[name, value] order by position) || context)::text into lines
    from (values (1, 'ce-specversion', '1.0'), (2, 'ce-id', id::text), (3, 'ce-source', 'urn:mesh:' || service),
                 (4, 'ce-type', event_type), (5, 'ce-subject', key), (6, 'ce-datacontenttype', 'application/json'),
                 (7, 'content-type', 'application/json'),
                 (8, 'ce-dataschema', format('urn:mesh:schema:%s.%s:%s:%s', parts[1], parts[2], major, revision)),
                 (9, 'ce-correlationid', place.flow::text), (10, 'ce-partitionkey', key),
                 (11, 'ce-emitter', service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end),
                 (12, 'mesh-hops', place.hops::text), (13, 'ce-causationid', place.caused_by::text),
                 (14, 'ce-occurrenceid', case when major > 1 then place.occurrence::text end),
                 (15, 'ce-traceparent', place.traceparent)) as header (position, name, value)
    where value is not null;
    -- The key's row is locked before `seq` is drawn, so that for one key the order of `seq` is the order of commits.
    with bumped as (
        insert into mesh.key_version as k (partition_key, version) values (key, 1)
        on conflict (partition_key) do update set version = k.version + 1
        returning version
    )
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    select bucket / 4, id, format('evt.%s.%s', publish.event_type, bucket), publish.event_type, key, version, lines,
           convert_to(body::text, 'UTF8')
    from bumped;
    return id;
end
$$;
