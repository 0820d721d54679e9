-- Decides whether work may share a transaction. It may if it is *plain*: nothing that it runs can change the session, read the
-- transaction's identity, catch an error, or wait for the commit. Callers judge their handlers' statements, and these routines judge
-- whatever such a statement can reach. In doubt, work is not plain. Ids below 16384 are PostgreSQL's own.

-- It runs for every batch, so the connection remembers the fingerprint of the last schema that was plain.
create or replace function mesh.why_not_plain() returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    fingerprint text;
    reason      text;
begin
    -- Such a snapshot would hide a migration from `mesh.confirm_plain_schema`, and one conflict would repeat all members.
    if mesh.has_one_snapshot() then
        return 'its isolation level is ' || current_setting('transaction_isolation');
    end if;
    if pg_my_temp_schema() <> 0 then
        select format('its connection has the temporary table %s, which a commit may empty', objid::regclass) into reason
        from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid = pg_my_temp_schema() and classid = 'pg_class'::regclass
        limit 1;
        if found then
            return reason;
        end if;
    end if;

    -- Every change of a row gives it another `xmin`.
    fingerprint := hash_array_extended(array(
        select xmin from pg_proc where oid >= 16384
        union all select xmin from pg_trigger where not tgisinternal
        union all select xmin from pg_attrdef
        union all select xmin from pg_constraint where contype = 'c'
        union all select xmin from pg_type where oid >= 16384 and typtype = 'd'
        union all select xmin from pg_policy
        union all select xmin from pg_rewrite where oid >= 16384
        union all select xmin from pg_foreign_table), 0);
    if fingerprint = current_setting('mesh.plain_schema', true) then
        return null;
    end if;
    reason := coalesce(mesh.why_no_plain_functions(), mesh.why_no_plain_tables());
    if reason is null then
        fingerprint := set_config('mesh.plain_schema', fingerprint, false);
    end if;
    return reason;
end
$$;
comment on function mesh.why_not_plain is 'Null if handlers may share this transaction, and otherwise the reason why each runs alone';

-- Stops the commit of a shared transaction, if a migration has ended the plain schema that it relied on.
create or replace function mesh.confirm_plain_schema() returns void language plpgsql as $$
declare
    reason constant text := mesh.why_not_plain();
begin
    if reason is not null then
        raise 'the members of this shared transaction have to run alone: %', reason using errcode = 'object_not_in_prerequisite_state';
    end if;
end
$$;

-- Compiled code cannot be read. That of an extension is trusted, except for the names that `mesh.why_no_plain_words` knows, and for
-- triggers, which often keep a history by transaction. It relies on the settings of `mesh.why_not_plain`.
create or replace function mesh.why_no_plain_functions() returns text language plpgsql stable as $$
begin
    return (
        select format('the function %s %s', p.oid::regproc, reason)
        from pg_proc p
        join pg_language l on l.oid = p.prolang
        left join pg_depend d on (d.classid, d.objid, d.deptype) = ('pg_proc'::regclass, p.oid, 'e')
        left join pg_extension e on e.oid = d.refobjid,
        lateral (select case
            when e.extname like 'postgis%' then null
            when l.lanname in ('c', 'internal') then case
                when p.prorettype = 'trigger'::regtype then case
                    when (e.extname in ('autoinc', 'insert_username', 'lo', 'moddatetime', 'refint', 'pg_cron')) is not true
                    then 'is a compiled trigger, which cannot be read' end
                when e.oid is null and p.provolatile <> 'i' and p.prokind = 'f' then 'is compiled code, which cannot be read' end
            -- No plain statement can name it.
            when e.oid is not null and mesh.why_no_plain_words(p.proname) is not null then null
            when l.lanname not in ('sql', 'plpgsql') then format('is written in %s, which cannot be read', l.lanname)
            else coalesce(mesh.why_no_plain_body(coalesce(pg_get_function_sqlbody(p.oid), p.prosrc)),
                          mesh.why_no_plain_words(pg_get_expr(p.proargdefaults, 0)))
        end offset 0) as _ (reason)
        -- A procedure needs `call`, and an event trigger a change of the schema. Neither is plain.
        where p.oid >= 16384 and p.pronamespace <> 'mesh'::regnamespace and p.prokind <> 'p' and p.prorettype <> 'event_trigger'::regtype
          and (p.prorettype <> 'trigger'::regtype or p.oid in (select tgfoid from pg_trigger where not tgisinternal))
          and not pg_is_other_temp_schema(p.pronamespace) and reason is not null
        limit 1);
end
$$;

-- Deferred keys are plain, because a shared transaction makes them immediate. It relies on the settings of `mesh.why_not_plain`.
create or replace function mesh.why_no_plain_tables() returns text language plpgsql stable as $$
begin
    return (
        with own as (
            select oid, relkind from pg_class
            where oid >= 16384 and relnamespace <> 'mesh'::regnamespace and relkind in ('r', 'p', 'v', 'f') and relpersistence <> 't'
        -- Otherwise the planner may judge each of PostgreSQL's own views before it finds out that the view does not count.
        ), object (catalog, id, part, reason) as materialized (
            select 'pg_trigger'::regclass, oid, 0,
                   case when tgdeferrable then 'waits for the commit'
                        when tgqual is not null or tgfoid < 16384 then mesh.why_no_plain_words(pg_get_triggerdef(oid)) end
            from pg_trigger where not tgisinternal and tgrelid in (select oid from own)
            union all
            select 'pg_class'::regclass, oid, 0, 'has a transaction of its own on another server' from own where relkind = 'f'
            union all
            select 'pg_policy'::regclass, oid, 0,
                   mesh.why_no_plain_words(concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)))
            from pg_policy
            union all
            select 'pg_class'::regclass, ev_class, 0,
                   case when ev_action::text like '%{NOTIFY%' then 'has a rule that waits for the commit'
                        else mesh.why_no_plain_words(pg_get_ruledef(oid)) end
            from pg_rewrite
            where ev_class in (select oid from own)
              and ev_class not in (select objid from pg_depend where refclassid = 'pg_extension'::regclass and classid = 'pg_class'::regclass)
            union all
            select 'pg_class'::regclass, adrelid, adnum, 'has a default that ' || mesh.why_no_plain_words(pg_get_expr(adbin, adrelid))
            from pg_attrdef where adrelid in (select oid from own)
            union all
            select 'pg_type'::regclass, oid, 0, 'has a default that ' || mesh.why_no_plain_words(pg_get_expr(typdefaultbin, 0))
            from pg_type where typtype = 'd' and oid >= 16384
            union all
            select 'pg_constraint'::regclass, oid, 0, mesh.why_no_plain_words(pg_get_expr(conbin, conrelid))
            from pg_constraint where contype = 'c' and oid >= 16384 and connamespace <> 'mesh'::regnamespace
        )
        select format('the %s %s', pg_describe_object(catalog, id, part), reason) from object where reason is not null limit 1);
end
$$;

-- Judges the body of a function in SQL or PL/pgSQL. Its comments do not count, and a command does not count inside a string.
create or replace function mesh.why_no_plain_body(body text) returns text language plpgsql immutable as $$
declare
    quoted   constant text := $re$'[^']*'|"[^"]*"$re$;
    inside   constant text := '(?:[^*]|[*]+[^*/])*';
    code     constant text := regexp_replace(lower(body collate "C"), format(E'(%s)|--[^\n\r]*|/[*]%s[*]+/', quoted, inside), E'\\1 ', 'g');
    unquoted constant text := regexp_replace(code, quoted, '""', 'g');
    -- What follows the word tells a command from a variable or a column of that name.
    command  constant text := substring(unquoted from
        E'(?:^|;|>>|\\m(?:begin|atomic|then|else|loop))\\s*\\m(alter|call|copy|create|deallocate|discard|do|drop|explain|listen|load|lock|'
        'notify|open|prepare|refresh|reset|set|show|truncate|unlisten)\\M(?!\\s*(?:[:=.,)[]|(?:nothing|end|else|when)\\M))');
begin
    return case
        when unquoted ~ E'\\mexception\\s+when\\M' then 'can catch an error'
        when unquoted ~ E'\\mexecute\\M' then 'runs a query from a string'
        when unquoted ~ E'\\m(ref)?cursor\\M' or command in ('set', 'reset', 'discard', 'open') then 'can change the session'
        when command in ('notify', 'listen', 'unlisten') then 'waits for the commit'
        when command is not null then 'does more than read and write rows'
        when unquoted ~ E'[$]([^[:space:]$0-9][^[:space:]$]*)?[$]' or strpos(body, E'\\''') > 0 or body ~ format('/[*]%s/[*]', inside)
            then 'has quotes or comments that cannot be read'
        else mesh.why_no_plain_words(code)
    end;
end
$$;

-- The words that no plain statement has. `libraries/plain-statements.json` holds this function, the runtime and both libraries to
-- one rule.
create or replace function mesh.why_no_plain_words(code text) returns text language plpgsql immutable strict as $$
declare
    rest constant text := regexp_replace(lower(code collate "C"),
        E'\\m(pg_(catalog|advisory_xact_lock(_shared)?|backend_pid|column_size|get_serial_sequence|sleep|typeof)'
        '|mesh[.](read_saga|find_rows|record_rows|original_time))\\M', ' ', 'g');
begin
    return case
        when rest ~ E'\\m(set_config|set_limit|setseed|isn_weak|lo_open|dblink\\w*|pg_settings|pg_temp\\w*)\\M'
          or rest ~ E'\\minto\\s*(--|/[*]|\\m(temp|temporary|local|global)\\M)' then 'can change the session'
        when rest ~ E'\\m(txid_\\w+|pg_current_xact_id\\w*|[xc]min|[xc]max)\\M|(::|\\mas\\s)\\s*xid\\M'
            then 'reads the identity of its transaction'
        when rest ~ E'\\mpg_(notify|logical_emit_message)\\M' then 'waits for the commit'
        when rest ~ E'\\m(pg_[a-z]|lock_timeout\\M)' then 'uses the state of the server'
        when rest ~ E'\\m(mesh"?\\s*([.]|--|/[*])|set_context\\M)' then 'uses the schema mesh'
        when rest ~ E'_to_xml|\\m(ts_stat|ts_rewrite|crosstab[0-9]?|connectby|xpath_table)\\M' then 'runs a query from a string'
        when rest ~ E'\\mu&["'']' then 'has quotes or comments that cannot be read'
    end;
end
$$;
