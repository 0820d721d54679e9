-- Prepares a deferred write, unless this backend has it already. `definition` is what follows the name in `prepare`.
create function mesh.prepare_once(statement_name text, definition text) returns void language plpgsql as $$
begin
    if not exists (select from pg_catalog.pg_prepared_statements p where p.name = statement_name) then
        execute pg_catalog.format('prepare %I %s', statement_name, definition);
    end if;
end
$$;

-- Whether a write leaves nothing behind but its rows: no constraint or trigger can be deferred, and the application has no
-- function or column default that could change a setting. Ids below 16384 are PostgreSQL's own, languages 12 and 13 are
-- compiled code, and function 2078 is `set_config`.
create function mesh.has_plain_schema() returns boolean language plpgsql stable as $$
begin
    return not exists (select from pg_catalog.pg_trigger where tgdeferrable and tgrelid <> 'mesh.held_event'::regclass)
       and not exists (select from pg_catalog.pg_proc
                       where oid >= 16384 and pronamespace <> 'mesh'::regnamespace and prolang not in (12, 13))
       and not exists (select from pg_catalog.pg_attrdef where adbin::text like '%:funcid 2078 %');
end
$$;

-- Stops the commit of a shared transaction that relied on a plain schema, if a migration has changed that.
create function mesh.confirm_plain_schema() returns void language plpgsql as $$
begin
    if not mesh.has_plain_schema() then
        raise 'the schema has a new function or deferrable constraint, so the shared transaction is repeated';
    end if;
end
$$;

grant execute on function mesh.prepare_once, mesh.has_plain_schema, mesh.confirm_plain_schema to public;
