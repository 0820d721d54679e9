-- Decides whether work may share a transaction. It may if it is *plain*: nothing that it runs can change the session, read the
-- transaction's identity, catch an error, or wait for the commit. Callers judge their handlers' statements, and these routines judge
-- whatever such a statement can reach. In doubt, work is not plain. Ids below 16384 are PostgreSQL's own.

-- It runs for every batch, so the connection remembers the fingerprint of the last schema that was plain.
create or replace function mesh.why_not_plain() returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    remembered  constant text := current_setting('mesh.plain_schema', true);
    fingerprint text;
    with_reach  text;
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
    if fingerprint = remembered then
        return null;
    end if;
    -- If some objects are not judged, the result also depends on the role's privileges and on what leads to them. That doubles the cost.
    with_reach := concat_ws(' ', fingerprint,
        hash_array_extended(array(select id || ' ' || name from mesh.hidden_objects()), 0),
        hash_array_extended(array(
            select xmin from pg_depend where refclassid = 'pg_proc'::regclass
            union all select xmin from pg_constraint where contype = 'f'
            union all select xmin from pg_inherits), 0));
    if with_reach = remembered then
        return null;
    end if;
    if exists (select from mesh.unreachable_objects()) then
        fingerprint := with_reach;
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

-- The functions and tables that no statement of the current role can name. It relies on the settings of `mesh.why_not_plain`.
create or replace function mesh.hidden_objects() returns table (catalog regclass, id oid, name name) language sql stable as $$
    select 'pg_proc'::regclass, oid, proname from pg_proc
    where oid >= 16384 and pronamespace <> 'mesh'::regnamespace
      and (prorettype = 'trigger'::regtype or not has_schema_privilege(pronamespace, 'usage') or not has_function_privilege(oid, 'execute'))
    union all
    select 'pg_class'::regclass, oid, relname from pg_class
    where oid >= 16384 and relkind in ('r', 'p', 'v', 'f') and relpersistence <> 't' and not has_schema_privilege(relnamespace, 'usage')
$$;

-- The hidden objects that nothing else leads to. Privileges do not matter along the way: a trigger, a view, a foreign key and a
-- `security definer` function all act with more than the role has. It relies on the settings of `mesh.why_not_plain`.
create or replace function mesh.unreachable_objects() returns table (catalog regclass, id oid) language sql stable as $$
    with recursive hidden as materialized (
        select catalog, id, array_remove(regexp_split_to_array(lower(name), E'\\W+'), '')::name[] as words from mesh.hidden_objects()
    ), part (catalog, id, relation) as materialized (
        select 'pg_trigger'::regclass, oid, tgrelid from pg_trigger
        union all select 'pg_attrdef'::regclass, oid, adrelid from pg_attrdef
        union all select 'pg_constraint'::regclass, oid, conrelid from pg_constraint
        union all select 'pg_policy'::regclass, oid, polrelid from pg_policy
        union all select 'pg_rewrite'::regclass, oid, ev_class from pg_rewrite
    -- PostgreSQL records no dependencies of such text, so a word in it leads to every object of that name.
    ), code (catalog, id, words) as materialized (
        select 'pg_proc'::regclass, oid, regexp_split_to_array(lower(prosrc), E'\\W+')::name[] from pg_proc
        where oid >= 16384 and pronamespace <> 'mesh'::regnamespace and prokind <> 'p' and prorettype <> 'event_trigger'::regtype
        union all
        select 'pg_class'::regclass, tgrelid, regexp_split_to_array(lower(pg_get_triggerdef(oid) collate "C"), E'\\W+')::name[]
        from pg_trigger where tgnargs > 0
    ), link (catalog, id, next_catalog, next_id) as materialized (
        -- Whatever else uses a function, such as an operator, a cast, a domain or an index, is never hidden.
        select case when part.id is null then d.classid else 'pg_class'::regclass end, coalesce(part.relation, d.objid), d.refclassid, d.refobjid
        from pg_depend d left join part on (part.catalog, part.id) = (d.classid, d.objid)
        where d.refclassid = 'pg_proc'::regclass and d.classid <> 'pg_event_trigger'::regclass
           or d.refclassid = 'pg_class'::regclass and d.classid in ('pg_rewrite'::regclass, 'pg_policy'::regclass, 'pg_proc'::regclass)
        union all select 'pg_class'::regclass, confrelid, 'pg_class'::regclass, conrelid from pg_constraint where contype = 'f'
        union all select 'pg_class'::regclass, inhparent, 'pg_class'::regclass, inhrelid from pg_inherits
        union all select code.catalog, code.id, hidden.catalog, hidden.id from code join hidden on hidden.words <@ code.words
    ), reached (catalog, id) as (
        select next_catalog, next_id from link where (catalog, id) not in (select catalog, id from hidden)
        union
        select next_catalog, next_id from reached join link using (catalog, id)
    )
    select catalog, id from hidden except select catalog, id from reached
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
                          mesh.why_no_plain_words(pg_get_expr(p.proargdefaults, 0)),
                          case when p.oid in (select tgfoid from pg_trigger where not tgdeferrable) then mesh.why_no_plain_trigger(p.oid) end)
        end offset 0) as _ (reason)
        -- A procedure needs `call`, and an event trigger a change of the schema. Neither is plain.
        where p.oid >= 16384 and p.pronamespace <> 'mesh'::regnamespace and p.prokind <> 'p' and p.prorettype <> 'event_trigger'::regtype
          and (p.prorettype <> 'trigger'::regtype or p.oid in (select tgfoid from pg_trigger where not tgisinternal))
          and p.oid not in (select id from mesh.unreachable_objects() where catalog = 'pg_proc'::regclass)
          and not pg_is_other_temp_schema(p.pronamespace) and reason is not null
        limit 1);
end
$$;

-- Deferred keys are plain, because a shared transaction makes them immediate. It relies on the settings of `mesh.why_not_plain`.
create or replace function mesh.why_no_plain_tables() returns text language plpgsql stable as $$
begin
    return (
        with unreachable as (
            select id from mesh.unreachable_objects() where catalog = 'pg_class'::regclass
        ), own as (
            select oid, relkind from pg_class
            where oid >= 16384 and relnamespace <> 'mesh'::regnamespace and relkind in ('r', 'p', 'v', 'f') and relpersistence <> 't'
              and oid not in (table unreachable)
        -- Otherwise the planner may judge each of PostgreSQL's own views before it finds out that the view does not count.
        ), object (catalog, id, part, reason) as materialized (
            select 'pg_trigger'::regclass, oid, 0,
                   case when tgdeferrable then 'waits for the commit'
                        when tgqual is not null or tgfoid < 16384
                        then coalesce(mesh.why_no_plain_words(pg_get_triggerdef(oid)), mesh.why_no_plain_reaction(pg_get_triggerdef(oid))) end
            from pg_trigger where not tgisinternal and tgrelid in (select oid from own)
            union all
            select 'pg_class'::regclass, oid, 0, 'has a transaction of its own on another server' from own where relkind = 'f'
            union all
            select 'pg_policy'::regclass, oid, 0,
                   mesh.why_no_plain_words(concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)))
            from pg_policy where polrelid not in (table unreachable)
            union all
            select 'pg_class'::regclass, ev_class, 0,
                   case when ev_action::text like '%{NOTIFY%' then 'has a rule that waits for the commit'
                        else coalesce(mesh.why_no_plain_words(pg_get_ruledef(oid)),
                                      -- The rule of a view's `select` reacts to no write.
                                      'has a rule that ' || case when ev_type <> '1' then mesh.why_no_plain_reaction(pg_get_ruledef(oid)) end) end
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
              and conrelid not in (table unreachable)
        )
        select format('the %s %s', pg_describe_object(catalog, id, part), reason) from object where reason is not null limit 1);
end
$$;

-- Judges a trigger's function together with each function that it may call. It relies on the settings of `mesh.why_not_plain`.
create or replace function mesh.why_no_plain_trigger(function_id oid) returns text language plpgsql stable as $$
begin
    return (
        with recursive readable as materialized (
            select p.oid, regexp_split_to_array(lower(p.proname), E'\\W+') as name, coalesce(pg_get_function_sqlbody(p.oid), p.prosrc) as body
            from pg_proc p join pg_language l on l.oid = p.prolang
            where p.oid >= 16384 and p.pronamespace <> 'mesh'::regnamespace and l.lanname in ('sql', 'plpgsql')
              and (p.prorettype <> 'trigger'::regtype or p.oid = function_id)
        ), reached (body) as (
            select body from readable where oid = function_id
            union
            select called.body
            from reached, lateral (select regexp_split_to_array(lower(reached.body), E'\\W+') offset 0) as _ (words), readable called
            where called.name <@ words
        )
        select 'is a trigger that ' || min(mesh.why_no_plain_reaction(body)) from reached);
end
$$;

-- Judges code that reacts to a handler's write. The handlers of a batch have one `now()`, so code that tells transactions apart by
-- it, as a history does, would take them for one. That time can reach another table in too many ways to follow, such as a default or
-- a copy of `updated_at`. So such code may write no other rows, and may use the time only to set a column of its own row.
create or replace function mesh.why_no_plain_reaction(body text) returns text language plpgsql immutable as $$
declare
    code   constant text := mesh.without_quotes(mesh.without_comments(body));
    stamps constant text := $re$(^|;|\m(begin|then|else))\s*\w+[.](\w+|"")\s*:?=[^;=<>]*(?=;)$re$;
begin
    return case
        when code ~ $re$\m((insert|merge)\s+into|delete\s+from|update\M[^;]*\mset)\M$re$
            then 'writes other rows, which may keep a history by the time of the transaction'
        when regexp_replace(code, stamps, ' ', 'g')
             ~ $re$\m(now\s*[(]|((transaction|statement|current)_timestamp|current_time|localtime(stamp)?)\M)$re$
            then 'uses the time of the transaction for more than setting a column'
    end;
end
$$;

-- Code in lower case, and without its comments.
create or replace function mesh.without_comments(code text) returns text language sql immutable
return regexp_replace(lower(code collate "C"), E'(''[^'']*''|"[^"]*")|--[^\n\r]*|/[*](?:[^*]|[*]+[^*/])*[*]+/', E'\\1 ', 'g');

-- Code that has no comments, with `""` in place of each string and each quoted name.
create or replace function mesh.without_quotes(code text) returns text language sql immutable
return regexp_replace(code, $re$'[^']*'|"[^"]*"$re$, '""', 'g');

-- Judges the body of a function in SQL or PL/pgSQL. Its comments do not count, and a command does not count inside a string.
create or replace function mesh.why_no_plain_body(body text) returns text language plpgsql immutable as $$
declare
    code     constant text := mesh.without_comments(body);
    unquoted constant text := mesh.without_quotes(code);
    is_sql   constant boolean := unquoted !~ $re$^\s*(#|<<|declare\M|begin\M(?!\s+atomic\M))$re$;
    command  constant text := mesh.other_command(unquoted);
begin
    return case
        when unquoted ~ E'\\mexception\\s+when\\M' then 'can catch an error'
        when unquoted ~ E'\\mexecute\\M' then 'runs a query from a string'
        when unquoted ~ E'[$]([^[:space:]$0-9][^[:space:]$]*)?[$]' or strpos(body, $re$\'$re$) > 0 or body ~ '/[*]([^*]|[*]+[^*/])*/[*]'
            then 'has quotes or comments that cannot be read'
        when unquoted ~ E'\\m(ref)?cursor\\M' or command in ('set', 'reset', 'discard', 'open') then 'can change the session'
        when command in ('notify', 'listen', 'unlisten') then 'waits for the commit'
        -- `select ... into` creates a table, except where PL/pgSQL takes it for an assignment.
        when command is not null or regexp_replace(unquoted, $re$\m(insert|merge)\s+into\M$re$, ' ', 'g')
                                    ~ case when is_sql then $re$\minto\M$re$ else $re$\mperform\M[^;]*\minto\M$re$ end
            then 'does more than read and write rows'
        else mesh.why_no_plain_words(code)
    end;
end
$$;

-- The first word of the first statement that is not known to be a query, a write of rows, an assignment or control flow. `code` has
-- no comments and no quotes.
create or replace function mesh.other_command(code text) returns text language plpgsql immutable as $$
declare
    -- What may precede a statement. A loop over the result of another command is not among that.
    control   constant text := $re$(?x) ^(?: \s | [#]\w+\s+\w+ | <<[^<>]*>> | (?:begin(?:\s+atomic)?|else|loop|return\s+query)\M
        | (?:if|elsif|elseif|case|when)\M (?:(?!\mthen\M).)* \mthen\M
        | (?:while|for|foreach)\M (?:(?!\m(?:loop|in\s+(?:call|explain|fetch|show))\M).)* \mloop\M )*$re$;
    allowed   constant text := $re$(?x) ^(?: $ | [{]
        | (?:select|insert|update|delete|merge|with|values|table|perform|return|raise|assert|get|exit|continue|null|end)\M
        | (?:\w+|""|[$]\d+) \s* (?:(?:[.]\s*(?:\w+|"")|\[[^=]*\])\s*)* :?= )$re$;
    statement text;
begin
    -- Parentheses hold no commands, and a condition ends at the first `then` outside them.
    while code ~ '[(][^()]*[)]' loop
        code := regexp_replace(code, '[(][^()]*[)]', '{}', 'g');
    end loop;
    code := regexp_replace(code, $re$(^|;|>>|#\w+\s+\w+|\m(?:begin|then|else|loop))\s*\mdeclare\M(?:(?!\mbegin\M).)*$re$, E'\\1 ', 'g');
    foreach statement in array string_to_array(code, ';') loop
        statement := regexp_replace(statement, control, '');
        if statement !~ allowed then
            return substring(statement from E'^\\w*');
        end if;
    end loop;
    return null;
end
$$;

-- The words that no plain statement has. `libraries/plain-statements.json` holds this function, the runtime and both libraries to
-- one rule.
create or replace function mesh.why_no_plain_words(code text) returns text language plpgsql immutable strict as $$
declare
    rest constant text := regexp_replace(lower(code collate "C"),
        E'\\m(pg_(catalog|advisory_xact_lock(_shared)?|backend_pid|column_size|get_serial_sequence|sleep|trigger_depth|typeof)'
        '|mesh[.](read_saga|find_rows|record_rows|original_time))\\M', ' ', 'g');
begin
    return case
        when rest ~ E'\\m(set_config|set_limit|setseed|isn_weak|lo_open|dblink\\w*|pg_settings|pg_temp\\w*)\\M'
            then 'can change the session'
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
