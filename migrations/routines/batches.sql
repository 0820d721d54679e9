-- Prepares a transaction that several handlers share. `plain.sql` decides whether they may.

create or replace function mesh.begin_batch() returns text language plpgsql as $$
declare
    tickets constant text[] := pg_catalog.string_to_array(pg_catalog.current_setting('mesh.deliveries'), pg_catalog.chr(10));
    first   constant jsonb := (pg_catalog.array_remove(tickets, 'false'))[1];
    reason  text;
begin
    -- A handler that waits for a lock holds up the others. It waits without this limit when it runs alone.
    set local lock_timeout = '100ms';
    -- A later member could otherwise heal a violation, with which an earlier one would have failed alone.
    set constraints all immediate;
    reason := mesh.why_not_plain();
    return pg_catalog.json_build_object(
        'not_plain', reason, 'within_ms', first -> 'batch',
        'states', case when first ? 'step' and reason is null then mesh.lock_sagas(tickets::jsonb[]) end);
end
$$;
comment on function mesh.begin_batch() is 'Prepares the claimed batch for its handlers, and locks the states of its steps';

-- Prepares a deferred write, unless this backend has it already. `definition` is what follows the name in `prepare`.
create or replace function mesh.prepare_once(statement_name text, definition text) returns void language plpgsql as $$
begin
    if not exists (select from pg_catalog.pg_prepared_statements p where p.name = statement_name) then
        execute pg_catalog.format('prepare %I %s', statement_name, definition);
    end if;
end
$$;
