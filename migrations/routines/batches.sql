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

-- The rest serves release 0.5.0 during a rolling upgrade. Its libraries get no survey, so they give up a batch as soon as they see a
-- statement that may change the session, and run its members alone.
create or replace function mesh.begin_batch(wants_survey text) returns text language plpgsql as $$
declare
    begun constant json := mesh.begin_batch();
begin
    if begun ->> 'not_plain' is not null then
        perform mesh.confirm_plain_schema();
    end if;
    return pg_catalog.json_build_object('is_plain', true, 'survey', null, 'within_ms', begun -> 'within_ms', 'states', begun -> 'states');
end
$$;
comment on function mesh.begin_batch(text) is 'Unused, except by the libraries of 0.5.0';

create or replace function mesh.survey_session() returns text language sql return null::text;
comment on function mesh.survey_session is 'Unused, except by a batch that is running during the upgrade from 0.5.0';

create or replace function mesh.custom_settings() returns setof text language sql stable as 'select null::text where false';
comment on function mesh.custom_settings is 'Unused, except by a batch that is running during the upgrade from 0.5.0';

create or replace function mesh.reset_session(survey text) returns text language plpgsql as $$
begin
    raise 'a session cannot be reset: run each member of this batch alone' using errcode = 'object_not_in_prerequisite_state';
end
$$;
comment on function mesh.reset_session is 'Unused, except by a batch that is running during the upgrade from 0.5.0';

-- The runtime of 0.5.0 then resets the session after every handler that has used the database.
create or replace function mesh.has_plain_schema() returns boolean language sql stable return false;
comment on function mesh.has_plain_schema is 'Unused, except by the runtime of 0.5.0';

-- It keeps the strictest `synchronous_commit` that any handler of the transaction has asked for.
create or replace function mesh.reset_settings() returns void language plpgsql as $$
declare
    levels constant text[] := '{off, local, remote_write, on, remote_apply}';
    -- `mesh.durability` remembers the level while a later handler lowers it.
    asked  constant integer := greatest(pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')),
                                        pg_catalog.array_position(levels, pg_catalog.current_setting('mesh.durability', true)));
begin
    reset all;
    if asked > pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')) then
        perform pg_catalog.set_config('synchronous_commit', levels[asked], true),
                pg_catalog.set_config('mesh.durability', levels[asked], true);
    end if;
end
$$;
comment on function mesh.reset_settings is 'Unused, except by the runtime of 0.5.0';

-- Ends a batch after 16 handlers, which leaves each of them four of the 64 subtransactions that PostgreSQL caches.
create or replace function mesh.batch_room(handlers text) returns text language sql immutable
return greatest(0, 16 - handlers::integer)::text;
comment on function mesh.batch_room is 'Unused, except by the runtime and the libraries of 0.5.0';

create or replace function mesh.count_subtransactions() returns integer language sql return null::integer;
comment on function mesh.count_subtransactions is 'Unused, except by a batch that is running during the upgrade from 0.5.0';
