-- In a publication (change data capture, an upgrade by logical replication) PostgreSQL refuses to delete from a table whose rows
-- it cannot identify. `outbox_sent` has no key, and an index for one would slow every publish. Its rows are deleted rarely, by
-- reconcile and from the default partition, so the whole row is the identity. Partitions do not inherit the setting.

alter table mesh.outbox_sent replica identity full;

do $$
declare
    part regclass;
begin
    for part in select inhrelid::regclass from pg_inherits where inhparent = 'mesh.outbox_sent'::regclass loop
        execute format('alter table %s replica identity full', part);
    end loop;
end
$$;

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
        execute format('alter table mesh.%I replica identity full', name);
    end if;
    return 1;
end
$$;
