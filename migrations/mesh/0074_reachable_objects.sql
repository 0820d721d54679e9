-- `cargo xtask routines` has generated this migration from migrations/routines.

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

create or replace function mesh.hidden_objects() returns table (catalog regclass, id oid, name name) language sql stable as $$
    select 'pg_proc'::regclass, oid, proname from pg_proc
    where oid >= 16384 and pronamespace <> 'mesh'::regnamespace
      and (prorettype = 'trigger'::regtype or not has_schema_privilege(pronamespace, 'usage') or not has_function_privilege(oid, 'execute'))
    union all
    select 'pg_class'::regclass, oid, relname from pg_class
    where oid >= 16384 and relkind in ('r', 'p', 'v', 'f') and relpersistence <> 't' and not has_schema_privilege(relnamespace, 'usage')
$$;
grant execute on routine mesh.hidden_objects() to public;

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
grant execute on routine mesh.unreachable_objects() to public;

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
