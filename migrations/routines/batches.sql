-- Keeps apart the handlers that share a transaction, in the runtime and in a library.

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

-- It has no settings of its own, because the survey would take them for the caller's.
create or replace function mesh.begin_batch(wants_survey text) returns text language plpgsql as $$
declare
    tickets  constant text[] := pg_catalog.string_to_array(pg_catalog.current_setting('mesh.deliveries'), pg_catalog.chr(10));
    first    constant jsonb := (pg_catalog.array_remove(tickets, 'false'))[1];
    is_plain constant boolean := mesh.has_plain_schema();
    survey   constant json := case when wants_survey::boolean or not is_plain then mesh.survey_session() end;
begin
    -- A handler that waits for a lock holds up the others. It waits without this limit when it runs alone.
    set local lock_timeout = '100ms';
    return pg_catalog.json_build_object('is_plain', is_plain, 'survey', survey, 'within_ms', first -> 'batch',
                                        'states', case when first ? 'step' then mesh.lock_sagas(tickets::jsonb[]) end);
end
$$;
comment on function mesh.begin_batch(text) is 'Prepares the claimed batch for its handlers, and locks the states of its steps';

-- It has no `search_path` of its own, because it reads the caller's.
create or replace function mesh.survey_session() returns text language plpgsql as $$
begin
    return (
        with setting (name, value) as (
            select name, pg_catalog.current_setting(name) from pg_catalog.pg_settings
            where source = 'session' and name not like 'transaction\_%'
            union
            select name, nullif(pg_catalog.current_setting(name, true), '')
            from mesh.custom_settings() as custom (name)
        ), deferrable_constraint as (
            -- A constraint in a schema that the role may not use cannot be named, and so stays deferred until each handler's end.
            select pg_catalog.format('%s.%I', c.connamespace::regnamespace, c.conname) as name,
                   not c.condeferred and pg_catalog.has_schema_privilege(c.connamespace, 'usage')
                   and not pg_catalog.pg_is_other_temp_schema(c.connamespace) as is_immediate
            from pg_catalog.pg_trigger t join pg_catalog.pg_constraint c on c.oid = t.tgconstraint
            where t.tgdeferrable and t.tgrelid <> 'mesh.held_event'::regclass
        )
        select pg_catalog.json_build_object(
            'role', pg_catalog.current_setting('role'),
            'settings', (select pg_catalog.json_object_agg(name, value) from setting where value is not null),
            'has_deferrable', exists (select from deferrable_constraint),
            'initially_immediate', (select pg_catalog.string_agg(distinct name, ', ') from deferrable_constraint where is_immediate))
    );
end
$$;
comment on function mesh.survey_session is 'The role, settings and constraint modes that mesh.reset_session restores';

-- PostgreSQL does not list custom settings such as `app.tenant`. These are the ones that the application's schema reads. Ids below
-- 16384 are PostgreSQL's own, and the functions 2077 and 3294 are `current_setting`.
create or replace function mesh.custom_settings() returns setof text language sql stable set search_path = pg_catalog, pg_temp as $$
    with source (code) as (
        select concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) from pg_policy
        union all
        select coalesce(pg_get_function_sqlbody(oid), prosrc) from pg_proc where oid >= 16384 and pronamespace <> 'mesh'::regnamespace
        union all
        select pg_get_expr(adbin, adrelid) from pg_attrdef where adbin::text ~ ':funcid (2077|3294) '
        union all
        select pg_get_ruledef(oid) from pg_rewrite where oid >= 16384 and ev_action::text ~ ':funcid (2077|3294) '
    )
    select distinct lower(found[1])
    from source, regexp_matches(code, 'current_setting\s*\(\s*''(\w+(?:\.\w+)+)''', 'gi') as found
    where code ilike '%current_setting%'
$$;

-- A library's connection is the application's, so the settings that it had before the first handler are put back. It has no
-- `search_path` of its own, because it restores the caller's.
create or replace function mesh.reset_session(survey text) returns text language plpgsql as $$
declare
    session constant json := survey;
    levels  constant text[] := '{off, local, remote_write, on, remote_apply}';
    ticket  constant text := pg_catalog.current_setting('mesh.delivery', true);
    tickets constant text := pg_catalog.current_setting('mesh.deliveries', true);
    asked   integer;
begin
    if pg_catalog.current_setting('mesh.context', true) <> '' then
        perform mesh.refuse('mesh.set_context would not reach the events of this handler in a batch: run it alone');
    end if;
    -- Deferred triggers fire under the settings of their own handler.
    if (session ->> 'has_deferrable')::boolean then
        set constraints all immediate;
        set constraints all deferred;
    end if;
    -- As in `mesh.reset_settings`, the commit stays as durable as the strictest handler has asked.
    asked := greatest(pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')),
                      pg_catalog.array_position(levels, pg_catalog.current_setting('mesh.durability', true)));

    execute 'close all';
    discard temp;
    reset all;
    perform pg_catalog.set_config('role', session ->> 'role', true);
    -- The claim and `mesh.begin_batch` have set their own for the transaction only.
    perform pg_catalog.set_config(key, value, key like 'mesh.%' or key = 'idle_in_transaction_session_timeout')
    from pg_catalog.json_each_text(session -> 'settings');
    perform pg_catalog.set_config('mesh.delivery', ticket, true), pg_catalog.set_config('mesh.deliveries', tickets, true);
    set local lock_timeout = '100ms';

    if asked > pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')) then
        perform pg_catalog.set_config('synchronous_commit', levels[asked], true),
                pg_catalog.set_config('mesh.durability', levels[asked], true);
    end if;
    if session ->> 'initially_immediate' is not null then
        execute 'set constraints ' || (session ->> 'initially_immediate') || ' immediate';
    end if;
    -- `close all` has closed the cursor that guards the claims.
    perform mesh.await_apply();
    return 'null';
end
$$;
comment on function mesh.reset_session is 'Ends the part of one handler in a batch, as a commit would';

-- Resets the settings between two handlers of a shared transaction, but keeps the strictest `synchronous_commit` that any of
-- them has asked for. A lower one than the session's own is dropped, since it would weaken the commit of the others.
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

-- Whether a write leaves nothing behind but its rows: no constraint or trigger can be deferred, and the application has no
-- function or column default that could change a setting. Ids below 16384 are PostgreSQL's own, languages 12 and 13 are
-- compiled code, and function 2078 is `set_config`.
create or replace function mesh.has_plain_schema() returns boolean language plpgsql stable as $$
begin
    return not exists (select from pg_catalog.pg_trigger where tgdeferrable and tgrelid <> 'mesh.held_event'::regclass)
       and not exists (select from pg_catalog.pg_proc
                       where oid >= 16384 and pronamespace <> 'mesh'::regnamespace and prolang not in (12, 13))
       and not exists (select from pg_catalog.pg_attrdef where adbin::text like '%:funcid 2078 %');
end
$$;

-- Prepares a deferred write, unless this backend has it already. `definition` is what follows the name in `prepare`.
create or replace function mesh.prepare_once(statement_name text, definition text) returns void language plpgsql as $$
begin
    if not exists (select from pg_catalog.pg_prepared_statements p where p.name = statement_name) then
        execute pg_catalog.format('prepare %I %s', statement_name, definition);
    end if;
end
$$;

-- Ends a batch before its handlers' savepoints and exception blocks overflow PostgreSQL's cache of 64 subtransactions. Beyond that,
-- every session of the server has to look them up. `handlers` is the number of handlers so far that may have opened a subtransaction.
create or replace function mesh.batch_room(handlers text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    -- The rest of the 64 are left for the statements that end the batch.
    most        constant integer := 62;
    used        constant integer := mesh.count_subtransactions();
    per_handler constant integer := greatest(1, ceil(used::numeric / greatest(1, handlers::integer)));
    fitting     constant integer := greatest(0, most - used) / per_handler;
begin
    -- Only half of those that fit may run, since later handlers may need more than the earlier ones.
    return ceil(fitting / 2.0);
end
$$;
comment on function mesh.batch_room is 'How many more handlers that may open a subtransaction can run before their batch has to ask again';

create or replace function mesh.count_subtransactions() returns integer language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    id      bigint := pg_current_xact_id_if_assigned()::text;
    others  bigint[];
    running integer := 0;
begin
    if id is null then
        return 0;
    end if;
    if current_setting('server_version_num')::integer >= 160000 then
        perform pg_stat_clear_snapshot();
        return (select (pg_stat_get_backend_subxact(backend)).subxact_count from pg_stat_get_backend_idset() as backend
                where pg_stat_get_backend_pid(backend) = pg_backend_pid());
    end if;

    -- PostgreSQL 15 does not report the number. Each subtransaction has a later id that is still in progress, so count those. The
    -- subtransactions of other sessions are counted too, which only ends a batch earlier.
    others := array(select pg_snapshot_xip(pg_current_snapshot())::text::bigint);
    begin
        loop
            id := id + 1;
            if pg_xact_status(id::text::xid8) = 'in progress' and id <> all (others) then
                running := running + 1;
            end if;
        end loop;
    exception when invalid_parameter_value then
        -- That id has not been assigned yet.
        return running;
    end;
end
$$;
comment on function mesh.count_subtransactions is
    'The subtransactions of this transaction that have written; on PostgreSQL 15, an upper bound';
