-- `cargo xtask routines` has generated this migration from migrations/routines.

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
