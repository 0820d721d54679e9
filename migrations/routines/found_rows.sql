-- Records rows as a handler found them, for the tables that a service captures with `as_found`.
--
-- `mesh.find_rows` runs before the handler, and `mesh.store_rows` after it. They lock no row, so that recording hides no race. They
-- keep the caller's search path, on which the tables' names depend.

-- `tables` lists the `name` and the `keys` of each table, and `input` is the handler's event or request. The result is a JSON
-- string, so that a library passes its numbers on unrounded.
create or replace function mesh.find_rows(tables text, input text) returns text language plpgsql stable
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    -- The application may have created the flow's rows before it opened the block of a publisher.
    is_publisher constant boolean := strpos(current_setting('mesh.delivery', true), '"outer":') > 0;
    given        jsonb;
    documents    jsonb;
    wanted       record;
    keys         jsonb;
    rows         jsonb;
    is_late      boolean;
    by_table     jsonb := '{}';
begin
    given := jsonb_build_array(input::jsonb);
    documents := given;
    for wanted in select * from json_to_recordset(tables::json) as _ (name text, keys jsonb) loop
        keys := mesh.key_values(wanted.keys, documents);
        continue when keys is null;
        begin
            -- Nothing tells a row that this transaction has inserted from one that it has updated, but the session's counters.
            select coalesce(jsonb_agg(content) filter (where case when is_own then not mesh.may_have_inserted(wanted.name::regclass)
                                                                  else true end), '[]'),
                   case when bool_or(is_own) then pg_stat_get_xact_tuples_updated(wanted.name::regclass) > 0 end
            into rows, is_late
            from mesh.select_rows(wanted.name::regclass, keys),
                 lateral (select case when is_publisher then mesh.is_own_write(writer) else false end) as own (is_own);
        exception when others then
            -- A table with too many rows costs only its own record.
            continue;
        end;
        by_table := by_table || jsonb_build_object(wanted.name, jsonb_build_object('keys', keys, 'found', rows)
                                                                || case when is_late then jsonb '{"is_late": true}' else '{}' end);
        documents := documents || rows;
    end loop;
    return to_json(json_build_object('tables', tables::json, 'input', given, 'by_table', by_table,
                                     'snapshot', pg_current_snapshot(), 'at', statement_timestamp())::text);
exception when others then
    -- Recording never fails a handler. A capture selects the same rows, and reports what is wrong.
    return 'null';
end
$$;
comment on function mesh.find_rows is 'Reads the rows that an event or a request selects, for mesh.record_rows; null if it cannot';

create or replace function mesh.record_rows(seed text, finding text, published text) returns text language plpgsql as $$
declare
    tickets constant text := coalesce(nullif(current_setting('mesh.delivery', true), '"batch"'), current_setting('mesh.deliveries', true));
    ticket  jsonb;
    id      uuid;
begin
    -- A seed begins with the time in the id that it is derived from, so most tickets of a batch need no parsing.
    for ticket in select line::jsonb from string_to_table(tickets, chr(10)) as line where strpos(line, left(seed, 13)) > 0 loop
        id := coalesce(ticket ->> 'root', ticket ->> 'occurrence');
        if mesh.seed_of(ticket) = seed::uuid then
            if not ticket ? 'rebuild' then
                perform mesh.store_rows(id, ticket ->> 'subscriber', finding::jsonb, published);
            end if;
            exit;
        end if;
    end loop;
    return 'null';
end
$$;
comment on function mesh.record_rows is 'Stores the rows that the claimed delivery or request with this seed has found and left';

-- `finding` is from `mesh.find_rows`. `published` lists the bodies of the handler's events, and is null outside its transaction.
-- A later attempt replaces the record of one that failed.
create or replace function mesh.store_rows(event_id uuid, handler text, finding jsonb, published text) returns void language plpgsql as $$
declare
    by_table jsonb := case when published is null then finding -> 'by_table' else mesh.add_writes(finding, published) end;
    events   jsonb := coalesce(published::jsonb, '[]');
begin
    -- The handler may have switched to a role of its own.
    if by_table <> '{}' and has_table_privilege('mesh.found_rows', 'update') then
        -- The input of a delivery is an event. That of a request is not, and its secrets are stored nowhere.
        if published is null or exists (select from mesh.inbox i where i.event_id = store_rows.event_id and i.subscriber = handler) then
            events := events || (finding -> 'input');
        end if;
        by_table := (select jsonb_object_agg(key, mesh.without_secrets(value, null, events)) from jsonb_each(by_table));
        insert into mesh.found_rows as stored (event_id, handler, tables, snapshot_start, snapshot_end, started_at)
        values (event_id, handler, by_table::text, (finding ->> 'snapshot')::pg_snapshot,
                case when published is not null then pg_current_snapshot() end, (finding ->> 'at')::timestamptz)
        on conflict on constraint found_rows_pkey do update
        set tables = excluded.tables, transaction_id = excluded.transaction_id, snapshot_start = excluded.snapshot_start,
            snapshot_end = excluded.snapshot_end, started_at = excluded.started_at, recorded_at = excluded.recorded_at
        where stored.snapshot_end is null;
    end if;
end
$$;

-- Adds the rows that the handler has written and deleted to those that it found. Returns null if they cannot be read.
create or replace function mesh.add_writes(finding jsonb, published text) returns jsonb language plpgsql stable
set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    by_table  jsonb := finding -> 'by_table';
    documents jsonb;
    wanted    record;
    entry     jsonb;
    keys      jsonb;
    rows      jsonb;
    written   jsonb;
    deleted   jsonb;
begin
    documents := (finding -> 'input') || published::jsonb || jsonb_path_query_array(by_table, '$.*.found');
    for wanted in select *, name::regclass as relation from jsonb_to_recordset(finding -> 'tables') as _ (name text, keys jsonb) loop
        entry := coalesce(by_table -> wanted.name, '{}');
        -- The key of a new row may only be in the handler's events. A replay must know that row, so as not to load it beforehand.
        keys := case when mesh.may_have_inserted(wanted.relation) then mesh.key_values(wanted.keys, documents) else entry -> 'keys' end;
        continue when keys is null;
        begin
            select coalesce(jsonb_agg(content), '[]'),
                   jsonb_agg(content) filter (where content::jsonb not in (select jsonb_array_elements(entry -> 'found'))
                                                and mesh.is_own_write(writer))
            into rows, written from mesh.select_rows(wanted.relation, keys);
        exception when others then
            continue;
        end;
        deleted := mesh.missing_rows(wanted.relation, nullif(entry -> 'found', rows), rows);
        if written is not null then
            entry := entry || jsonb_build_object('written', written);
            documents := documents || written;
        end if;
        if deleted is not null then
            entry := entry || jsonb_build_object('deleted', deleted);
        end if;
        if entry <> '{}' then
            by_table := by_table || jsonb_build_object(wanted.name, entry);
        end if;
    end loop;
    return by_table;
exception when others then
    return null;
end
$$;

-- `fields` has the field of each key column. Returns each column's values in `documents`, or null if a column has none.
create or replace function mesh.key_values(fields jsonb, documents jsonb) returns jsonb language plpgsql immutable as $$
begin
    return (
        select case when count(*) = count(found.list) then coalesce(jsonb_object_agg(field.key, found.list), '{}') end
        from jsonb_each(fields) as field,
             lateral (select jsonb_agg(distinct item)
                      from jsonb_path_query(documents, format('lax $.**.%s[*][*]', field.value)::jsonpath) as item
                      where jsonb_typeof(item) in ('string', 'number')) as found (list)
    );
end
$$;

-- The rows whose columns each have one of their values in `keys`. The fixed time zone lets rows of two servers be compared.
-- JSON's null in a nullable column is written as `{"mesh.json": null}`, to tell it from SQL's.
create or replace function mesh.select_rows(relation regclass, keys jsonb) returns table (content json, writer xid) language plpgsql stable strict
set timezone = 'UTC' as $$
declare
    most       constant integer := 1000;
    conditions text;
    missing    text;
    selected   integer;
    json_nulls text;
    as_json    text := 'to_json(t.*)';
begin
    select string_agg(format('%I = any (array(select jsonb_array_elements_text($1 -> %L))::%s[])', name, name, format_type(atttypid, -1)),
                      ' and '),
           min(name) filter (where atttypid is null)
    into conditions, missing
    from jsonb_object_keys(keys) as name left join pg_attribute on attrelid = relation and attname = name::name;
    if missing is not null then
        raise 'it has no column %', missing;
    end if;
    select string_agg(format('case when to_jsonb(t.%I) = %L then %L::jsonb else %L end',
                             attname, 'null', jsonb_build_object(attname, '{"mesh.json": null}'::jsonb), '{}'), ' || ')
    into json_nulls
    from pg_attribute where attrelid = relation and atttypid in ('json'::regtype, 'jsonb'::regtype) and not attnotnull and not attisdropped;
    if json_nulls is not null then
        as_json := format('case when %1$s = ''{}'' then to_json(t.*) else (to_jsonb(t.*) || %1$s)::json end', json_nulls);
    end if;
    return query execute format('select %s, t.xmin from %s t where %s limit %s', as_json, relation, coalesce(conditions, 'true'), most + 1)
        using keys;
    get diagnostics selected = row_count;
    if selected > most then
        raise 'the flow has more than % of its rows: select them with a key', most;
    end if;
end
$$;

-- The rows of `earlier` whose primary key is not in `later`.
create or replace function mesh.missing_rows(relation regclass, earlier jsonb, later jsonb) returns jsonb language plpgsql stable strict as $$
declare
    key_columns constant text[] := array(
        select attname from pg_index join pg_attribute on attrelid = indrelid and attnum = any (indkey)
        where indrelid = relation and indisprimary);
begin
    return (
        select jsonb_agg(content) from jsonb_array_elements(earlier) as content
        where array(select content ->> name from unnest(key_columns) as name) not in (
            select array(select kept ->> name from unnest(key_columns) as name) from jsonb_array_elements(later) as kept)
    );
end
$$;

-- Whether this transaction has written a row that it sees. Its subtransactions have later ids, and are still in progress.
create or replace function mesh.is_own_write(writer xid) returns boolean language plpgsql as $$
declare
    own      constant xid8 := pg_current_xact_id_if_assigned();
    later_by constant bigint := age(own::xid)::bigint - age(writer);
begin
    return case when later_by >= 0 then pg_xact_status((own::text::bigint + later_by)::text::xid8) = 'in progress' else false end;
end
$$;

-- False if the session has not inserted into the table lately. A row that it has written there is then no new one.
create or replace function mesh.may_have_inserted(relation regclass) returns boolean language plpgsql as $$
begin
    return pg_stat_get_xact_tuples_inserted(relation) > 0
           or exists (select from pg_partition_tree(relation) where pg_stat_get_xact_tuples_inserted(relid) > 0);
end
$$;
