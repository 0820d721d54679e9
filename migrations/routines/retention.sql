-- Creates partitions, and removes what has expired. The janitor calls the functions that are `security definer`. They run with the
-- rights of their owner, since a service may run under a role that owns nothing.

-- Creates the partition of `mesh.outbox_sent` for the day that is `days_ahead` from today, UTC, and returns how many it has created.
-- One call covers one day, so that the locks of several do not add up, and `lock_timeout` keeps a waiting statement from holding up
-- the writers behind it. Rows of a day without a partition land in the default one.
--
-- The inbox gets no daily partitions. They would be ranges of ids, and an id carries the day on which its flow began, while a row
-- expires by the day on which it was settled. Only a database of an earlier release still has some.
create or replace function mesh.ensure_partitions(days_ahead integer) returns integer language plpgsql
security definer set search_path = pg_catalog, pg_temp set timezone = 'UTC' set lock_timeout = '100ms' as $$
begin
    if to_regclass('mesh.inbox_pkey') is null then
        raise exception 'mesh.inbox has no primary key; partitions are created when the restore has finished';
    end if;
    return mesh.ensure_partition('outbox_sent', current_date + days_ahead);
exception
    -- Rows of that day sit in the default partition already, a reader holds the parent, or another replica was faster: the
    -- default partition keeps serving, and the next call tries again.
    when lock_not_available or check_violation or duplicate_table or invalid_object_definition then return 0;
end
$$;

-- Creates the partition of `kept` for one day, UTC, and returns how many it has created. A partition inherits neither its parent's
-- replica identity nor its settings for statistics.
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

-- Drops an expired daily partition of `kept` ('outbox_sent' or 'inbox'), and returns its name, or null if it has dropped none.
--
-- Dropping a partition takes an exclusive lock on its parent, and every writer queues up behind whoever waits for one. So the lock
-- that writers do not need is taken first. When a lock is not free within `lock_timeout`, the error 55P03 says that somebody reads,
-- and the next call tries again.
create or replace function mesh.drop_partition(kept text, cutoff timestamptz) returns text language plpgsql
security definer set search_path = pg_catalog, pg_temp set timezone = 'UTC' set lock_timeout = '50ms' as $$
declare
    expired text[];
    chosen  text;
begin
    if kept not in ('outbox_sent', 'inbox') then
        raise exception 'there are no partitions of %', kept;
    end if;
    expired := array(
        select c.oid::regclass::text
        from pg_inherits i join pg_class c on c.oid = i.inhrelid
        where i.inhparent = ('mesh.' || kept)::regclass and c.relname ~ ('^' || kept || '_[0-9]{8}$')
          and right(c.relname, 8) < to_char(cutoff, 'YYYYMMDD')
        order by c.relname);
    if cardinality(expired) = 0 then
        return null;
    end if;
    if kept = 'inbox' then
        -- The choice is random, so that a partition that has to stay does not hold up the others.
        chosen := expired[1 + floor(random() * cardinality(expired))];
        return case when mesh.merge_inbox_partition(chosen::regclass, cutoff) then chosen end;
    end if;
    chosen := expired[1];
    execute format('lock table only %s, only mesh.outbox_sent in access exclusive mode', chosen);
    execute format('drop table %s', chosen);
    return chosen;
end
$$;

create or replace function mesh.merge_inbox_partition(daily regclass, cutoff timestamptz) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    -- Deliveries wait while the rows move, so their number is limited.
    most  constant integer := 50000;
    young integer;
begin
    if current_setting('transaction_isolation') <> 'read committed' then
        raise exception 'inbox rows move only in a read committed transaction, because an older snapshot would miss claims';
    end if;
    execute format('select count(*) from (select from %s where settled_at >= $1 limit $2) young', daily)
        into young using cutoff, most + 1;
    if young > most then
        execute format('delete from %1$s where ctid = any (array(
                            select ctid from %1$s where settled_at < $1 limit $2 for update skip locked))', daily)
            using cutoff, most;
        return false;
    end if;
    -- This lock blocks no delivery. Taking it first means that a running vacuum ends the attempt before any delivery waits.
    execute format('lock table mesh.inbox_default, %s in share update exclusive mode', daily);
    execute format('alter table mesh.inbox detach partition %s', daily);
    execute format('insert into mesh.inbox select * from %s where settled_at >= $1', daily) using cutoff;
    execute format('drop table %s', daily);
    return true;
end
$$;
comment on function mesh.merge_inbox_partition is
    'Drops a daily partition of the inbox, and keeps its unexpired rows. If they are too many, deletes expired rows and returns false';

-- Deletes at most `most` rows older than `cutoff` from the default partition of `kept`, and returns how many.
create or replace function mesh.delete_from_default(kept text, cutoff timestamptz, most integer) returns integer language plpgsql
security definer set search_path = pg_catalog, pg_temp set lock_timeout = '50ms' as $$
declare
    deleted integer;
begin
    -- The order makes the planner use the index, also while its statistics still count the rows that were just deleted.
    case kept
        when 'outbox_sent' then
            delete from only mesh.outbox_sent_default where ctid = any (array(
                select ctid from only mesh.outbox_sent_default where sent_at < cutoff
                order by sent_at limit most for update skip locked));
        when 'inbox' then
            delete from only mesh.inbox_default where ctid = any (array(
                select ctid from only mesh.inbox_default where settled_at < cutoff
                order by settled_at limit most for update skip locked));
        else raise exception 'there is no default partition of %', kept;
    end case;
    get diagnostics deleted = row_count;
    return deleted;
end
$$;

-- Removes the statistics of the columns for which none are gathered any more. A migration calls it. Only a superuser may delete them,
-- but an owner can give a column the type that it has, which drops them and rewrites no row. Each table has its own transaction, so
-- that no handler deadlocks with it.
create or replace procedure mesh.clear_statistics() language plpgsql as $$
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
