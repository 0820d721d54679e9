-- Keeps the handlers of a library's batch apart, as the runtime does with its own. The connection is the application's here, so
-- the settings that it had before the first handler are put back.

-- PostgreSQL does not list custom settings such as `app.tenant`. These are the ones that the application's schema reads. Ids below
-- 16384 are PostgreSQL's own, and the functions 2077 and 3294 are `current_setting`.
create function mesh.custom_settings() returns setof text language sql stable set search_path = pg_catalog, pg_temp as $$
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

-- These two functions have no `search_path` of their own, because they read and restore the caller's.
create function mesh.survey_session() returns text language plpgsql as $$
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

create function mesh.reset_session(survey text) returns text language plpgsql as $$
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

-- A role that was granted the functions one by one keeps its batches. These act with the caller's own rights.
grant execute on function mesh.custom_settings, mesh.survey_session, mesh.reset_session to public;
