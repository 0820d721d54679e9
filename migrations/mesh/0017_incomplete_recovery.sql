-- Recovery records the time span that it could not check, notices a crash, lets a restore finish, and covers programs that use SQL.

alter table mesh.history add column unchecked_from timestamptz, add column unchecked_until timestamptz;
comment on column mesh.history.unchecked_from is
    'Changes from then to unchecked_until may be lost without a trace. Set both to null when that is dealt with';

-- When one session crashes, the postmaster lives on and replays the log, which may lack asynchronous commits. That recovery resets
-- all statistics, and those of the archiver are hardly ever reset by hand. Reading the time needs no write and no privilege.
create or replace function mesh.incarnation() returns text language sql stable as $$
    select concat_ws('/', extract(epoch from greatest(pg_postmaster_start_time(), (select stats_reset from pg_stat_archiver))),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'))
$$;

-- A restore adds the inbox's primary key only to the partitions in its dump. One that was created meanwhile would have none, and
-- would let duplicates through.
create or replace function mesh.ensure_partitions(days_ahead integer) returns integer language plpgsql
security definer set search_path = pg_catalog, pg_temp set timezone = 'UTC' set lock_timeout = '100ms' as $$
declare
    day date := current_date + days_ahead;
begin
    if to_regclass('mesh.inbox_pkey') is null then
        raise exception 'mesh.inbox has no primary key; partitions are created when the restore has finished';
    end if;
    return mesh.ensure_partition('outbox_sent', day) + mesh.ensure_partition('inbox', day);
exception
    -- Rows of that day sit in the default partition already, a reader holds the parent, or another replica was faster: the
    -- default partition keeps serving, and the next call tries again.
    when lock_not_available or check_violation or duplicate_table or invalid_object_definition then return 0;
end
$$;

-- A lost delivery comes to the program again. Publishing an event that is held, with an equal body, settles it and inserts nothing.
-- After a discard its id stays refused: a person has repaired that transaction.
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
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    select array_to_json(array_agg(array[name, value] order by position))::text into lines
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
