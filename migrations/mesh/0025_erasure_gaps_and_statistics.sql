-- The messages that erasures have deleted, and no statistics of users' values.

create table mesh.erased_message (
    stream_created  timestamptz not null,
    stream_sequence bigint      not null,
    event_type      text        not null,
    constraint erased_message_pkey primary key (stream_created, stream_sequence)
);
comment on table mesh.erased_message is 'The gaps that erasures have left in the stream, for recovery and rebuilds';

-- A role that was granted the tables one by one keeps working: it may do to the new one what it may do to the erased events.
do $$
declare
    given record;
begin
    for given in
        select a.privilege_type, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as grantee
        from pg_class c, aclexplode(c.relacl) a
        where c.oid = 'mesh.erased_event'::regclass and a.grantee <> c.relowner
    loop
        execute format('grant %s on mesh.erased_message to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;

-- ANALYZE copies short values into `pg_stats`, where they would outlive an erasure. These statements block no reader or writer.
alter table mesh.outbox alter partition_key set statistics 0, alter headers set statistics 0, alter payload set statistics 0,
    alter last_error set statistics 0;
alter table mesh.outbox_sent alter partition_key set statistics 0, alter headers set statistics 0, alter payload set statistics 0;
alter table mesh.outbox_dead alter partition_key set statistics 0, alter headers set statistics 0, alter payload set statistics 0,
    alter error set statistics 0;
alter table mesh.scheduled alter partition_key set statistics 0, alter flow_id set statistics 0, alter headers set statistics 0,
    alter payloads set statistics 0;
alter table mesh.key_version alter partition_key set statistics 0;
alter table mesh.delivery_attempt alter history set statistics 0;
alter table mesh.dead_letter alter partition_key set statistics 0, alter correlation_id set statistics 0,
    alter subject set statistics 0, alter headers set statistics 0, alter payload set statistics 0, alter detail set statistics 0,
    alter history set statistics 0, alter discard_reason set statistics 0;
alter table mesh.held_event alter partition_key set statistics 0, alter payload set statistics 0;
alter table mesh.call alter result set statistics 0, alter rejection set statistics 0;
alter table mesh.saga_state alter key set statistics 0, alter state set statistics 0;
alter table mesh.saga_step alter key set statistics 0, alter state set statistics 0;
alter table mesh.request alter request set statistics 0;
alter table mesh.idempotency alter key set statistics 0, alter headers set statistics 0, alter body set statistics 0;
alter table mesh.operation alter reason set statistics 0, alter stop_reason set statistics 0, alter last_signature set statistics 0;
alter table mesh.operation_item alter detail set statistics 0;

-- Partitions do not inherit the setting.
create or replace function mesh.ensure_partition(kept text, day date) returns integer language plpgsql
set search_path = pg_catalog, pg_temp set timezone = 'UTC' as $$
declare
    name text := kept || '_' || to_char(day, 'YYYYMMDD');
    low  text;
    high text;
begin
    if to_regclass('mesh.' || name) is not null then
        return 0;
    end if;
    case kept
        when 'outbox_sent' then
            low := day::timestamptz;
            high := (day + 1)::timestamptz;
        when 'inbox' then
            low := rpad(lpad(to_hex((extract(epoch from day::timestamptz) * 1000)::bigint), 12, '0'), 32, '0');
            high := rpad(lpad(to_hex((extract(epoch from (day + 1)::timestamptz) * 1000)::bigint), 12, '0'), 32, '0');
        else raise exception 'there are no partitions of %', kept;
    end case;
    execute format('create table mesh.%I partition of mesh.%I for values from (%L) to (%L)', name, kept, low, high);
    if kept = 'outbox_sent' then
        execute format('alter table mesh.%I replica identity full, alter partition_key set statistics 0,
                        alter headers set statistics 0, alter payload set statistics 0', name);
    end if;
    return 1;
end
$$;

-- Removes the statistics that were gathered before. Only a superuser may delete them, but an owner can give a column the type
-- that it has, which drops them and rewrites no row. Each table has its own transaction, so that no handler deadlocks with it.
create procedure mesh.clear_statistics() language plpgsql as $$
declare
    stale      record;
    definition text;
begin
    for stale in
        select name, string_agg(format('alter %I type %s', attname, type), ', ') as changes
        from (select distinct coalesce(pg_partition_root(a.attrelid), a.attrelid)::regclass as name, a.attname,
                     format_type(a.atttypid, a.atttypmod) as type
              from pg_stats s
              join pg_attribute a on (a.attrelid, a.attname) = (to_regclass(format('%I.%I', s.schemaname, s.tablename)), s.attname)
              where s.schemaname = 'mesh' and a.attstattarget = 0) as columns
        group by name
    loop
        for attempt in 1..5 loop
            begin
                set local lock_timeout = '500ms';
                -- A view keeps its columns from being altered. Dropping it instead would lose its grants.
                definition := case when stale.name::text ~ '\moutbox' then pg_get_viewdef(to_regclass('mesh.outbox_events')) end;
                if definition is not null then
                    execute (select 'create or replace view mesh.outbox_events as select '
                                    || string_agg(format('null::%s as %I', format_type(atttypid, atttypmod), attname), ', ' order by attnum)
                             from pg_attribute where attrelid = 'mesh.outbox_events'::regclass and attnum > 0);
                end if;
                execute format('alter table %s %s', stale.name, stale.changes);
                if definition is not null then
                    execute 'create or replace view mesh.outbox_events as ' || definition;
                end if;
                exit;
            exception when lock_not_available or deadlock_detected or feature_not_supported then
                -- The last one is raised for a view, trigger or publication of the user's that names such a column.
                if attempt = 5 or sqlstate = '0A000' then
                    raise warning 'the old statistics of % stay: %', stale.name, sqlerrm;
                    exit;
                end if;
            end;
            perform pg_sleep(0.5);
        end loop;
        commit;
    end loop;
end
$$;
