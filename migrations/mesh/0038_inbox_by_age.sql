-- The inbox gets no more daily partitions. They were ranges of ids, and an id carries the day on which its flow began, while a
-- row expires by the day on which it was settled. So one flow that lived on kept its first day's partition for ever.
--
-- Rows now go to the default partition, and expire one by one like those of `mesh.saga_step`. Keeping the partitions would mean
-- moving their young rows, and scanning the default partition, under an exclusive lock every day.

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

create function mesh.merge_inbox_partition(daily regclass, cutoff timestamptz) returns boolean language plpgsql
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

-- A stable function reads with its caller's snapshot. If it had waited for a merge, it would miss the rows that were moved.
alter function mesh.look_up volatile;

-- The janitor's scan passes the index entries of deleted rows until a vacuum has removed them.
alter table mesh.inbox_default set (autovacuum_vacuum_scale_factor = 0.02);

-- Empty partitions go now, which in a new database is all of them. The janitor merges the others as they expire.
do $$
declare
    daily regclass;
begin
    lock table only mesh.inbox in access exclusive mode;
    for daily in
        select inhrelid from pg_inherits
        where inhparent = 'mesh.inbox'::regclass and inhrelid <> 'mesh.inbox_default'::regclass and pg_relation_size(inhrelid) = 0
    loop
        execute format('drop table %s', daily);
    end loop;
end
$$;
