-- What a service declares in its `subscribers.toml`, so that `mesh.publish` stops a mistake before another service receives it.

create table mesh.declaration (
    only_row     boolean not null default true,
    paused_until timestamptz,
    constraint declaration_pkey primary key (only_row),
    constraint declaration_only_row_check check (only_row)
);
comment on table mesh.declaration is 'Has a row if the service may publish only what mesh.declared_event lists';
comment on column mesh.declaration.paused_until is 'Set by `migrate`: a new program may run before its sidecar has declared its events';

create table mesh.declared_event (
    event_type text   not null,
    emitters   text[] not null,
    schema     jsonb,
    constraint declared_event_pkey primary key (event_type)
);
comment on table mesh.declared_event is 'The events that any build has declared, since old and new builds run side by side';
comment on column mesh.declared_event.schema is 'The constraints of its JSON Schema, as mesh.schema_problem reads them';

-- The first place where a value violates a schema, or null. It names no value, because that may be personal.
create function mesh.schema_problem(value jsonb, schema jsonb, path text) returns text language plpgsql immutable strict
set search_path = pg_catalog, pg_temp as $$
declare
    kind    constant text := jsonb_typeof(value);
    wanted  constant text := schema ->> 'type';
    problem text;
    name    text;
    spelled text collate "C";
begin
    if kind <> replace(wanted, 'integer', 'number') then
        return format('%s must be of type %s, and is of type %s', path, wanted, kind);
    elsif not schema -> 'enum' @> jsonb_build_array(value) then
        return format('%s must be one of %s', path, schema -> 'enum');
    elsif kind = 'string' then
        spelled := value #>> '{}';
        if length(spelled) < (schema ->> 'minLength')::bigint or length(spelled) > (schema ->> 'maxLength')::bigint
           or spelled !~ (schema ->> 'regex') then
            return format('%s must %s', path, schema ->> 'form');
        end if;
    elsif kind = 'number' then
        return case
            when wanted = 'integer' and value::numeric % 1 <> 0 then format('%s must be an integer', path)
            when value < schema -> 'minimum' then format('%s must be at least %s', path, schema -> 'minimum')
            when value > schema -> 'maximum' then format('%s must be at most %s', path, schema -> 'maximum')
        end;
    elsif kind = 'array' then
        if jsonb_array_length(value) < (schema ->> 'minItems')::bigint then
            return format('%s must have at least %s items', path, schema -> 'minItems');
        end if;
        for item in 0 .. jsonb_array_length(value) - 1 loop
            problem := mesh.schema_problem(value -> item, schema -> 'items', format('%s[%s]', path, item));
            exit when problem is not null;
        end loop;
    elsif kind = 'object' then
        for field in 0 .. coalesce(jsonb_array_length(schema -> 'fields'), 0) - 1 loop
            name := schema -> 'fields' -> field ->> 'name';
            if value ? name then
                problem := mesh.schema_problem(value -> name, schema -> 'fields' -> field, path || '.' || name);
            elsif schema -> 'fields' -> field ? 'required' then
                problem := format('%s.%s is required', path, name);
            end if;
            exit when problem is not null;
        end loop;
    end if;
    return problem;
end
$$;

-- How an event contradicts the declarations, or null. A null `emitter`, and the default `sql`, may publish any declared event.
create function mesh.declaration_problem(event_type text, emitter text, body json) returns text language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
    declared mesh.declared_event;
begin
    select e.* into declared
    from mesh.declaration d left join mesh.declared_event e on e.event_type = declaration_problem.event_type
    where d.paused_until is null or d.paused_until < now();
    if not found then
        return null;
    elsif declared.event_type is null then
        return case when emitter is not null then format(
            '%s is not declared: correct it, or add it to [publishers] in subscribers.toml, which declares %s', event_type,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)) end;
    elsif emitter <> 'sql' and emitter <> all (declared.emitters) then
        return format('the emitter %s does not declare %s: pass %s, or add it to [publishers] in subscribers.toml',
                      emitter, event_type, array_to_string(declared.emitters, ' or '));
    elsif declared.schema is null then
        return null;
    end if;
    return 'the schema of ' || event_type || ' refuses this body: ' || mesh.schema_problem(body::jsonb, declared.schema, 'body');
end
$$;

-- As before, and checks the declarations.
create or replace function mesh.stage(event_type text, key text, body json, cause jsonb, inout emitter text, revision integer,
                           due_at timestamptz, delay interval,
                           out id uuid, out flow uuid, out caused_by uuid, out bucket integer, out headers text)
language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    claimed     constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    ticket      constant jsonb := case when cause is null or cause ? 'delivery' then claimed end;
    parts       constant text[] := string_to_array(event_type, '.');
    service     text := ticket ->> 'service';
    major       integer;
    problem     text;
    occurrence  uuid;
    hops        integer;
    traceparent text;
    lines       text[];
    inherited   text[];
    pair        text[];
    previous    timestamptz;
begin
    if service is null then
        service := (select name from mesh.service);
    elsif emitter = 'sql' then
        emitter := ticket ->> 'emitter';
    end if;
    -- Lengths are checked apart, because a bounded repetition makes a regular expression slow.
    problem := case
        when service is null then 'this database belongs to no service yet: run `meshctl relay SERVICE migrate`'
        when ticket = 'false' then 'mesh.claim has returned false in this transaction, so it must do nothing'
        when (event_type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
              and length(parts[1]) <= 32 and length(parts[2]) <= 32) is not true
            then format('the type %L is not of the form <domain>.<event>.v<major>', event_type)
        when parts[1] <> service then format('the service %s cannot publish an event of the domain %s', service, parts[1])
        when not ticket -> 'publishes' ? event_type
            then format('%s is not in `publishes` of the subscriber %s', event_type, ticket ->> 'subscriber')
        when (length(key) <= 128 and key collate "C" ~ '^[!#$&-~]+$') is not true
            then format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "', left(key, 200))
        when (emitter collate "C" ~ '^[!#$&-?A-~]+(@[!#$&-~]+)?$' and length(split_part(emitter, '@', 1)) <= 128
              and length(emitter) - strpos(emitter, '@') <= 128) is not true
            then format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200))
        when (revision between 0 and 65535) is not true then format('bad revision %L: it must be 0 to 65535', revision)
        when body is null then 'the body is not one JSON object'
        when not mesh.is_plain_body(body) then mesh.body_problem(body)
    end;
    -- In a delivery, the ticket has said what may be published.
    if problem is null then
        problem := mesh.declaration_problem(event_type, case when ticket is null then split_part(emitter, '@', 1) end, body);
    end if;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;

    major := substr(parts[3], 2);
    emitter := service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end;
    if ticket is not null then
        caused_by := ticket ->> 'id';
        occurrence := ticket ->> 'occurrence';
        flow := ticket ->> 'flow';
        hops := (ticket ->> 'hops')::integer + 1;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif cause is not null then
        select c.id, c.occurrence, c.flow, c.hops + 1, c.traceparent into caused_by, occurrence, flow, hops, traceparent
        from mesh.read_cause(cause) c;
    else
        select l.occurrence, l.flow, l.hops into occurrence, flow, hops from mesh.lineage(key, null, emitter) l;
    end if;
    if current_setting('mesh.context', true) <> '' or cause::text collate "C" ~* '"(ce-)?(ctx|duetime)' then
        foreach pair slice 1 in array coalesce(mesh.inherited_headers(cause), '{{ce-duetime,null}}') loop
            if pair[1] = 'ce-duetime' and due_at is not null then
                previous := pair[2];
            elsif pair[2] is not null then
                inherited := inherited || array[pair];
            end if;
        end loop;
    end if;
    if caused_by is not null then
        -- A flow in which time passes is recurring, and no loop.
        if delay > '0' or date_trunc('milliseconds', due_at) > coalesce(previous, '-infinity') then
            hops := 1;
        elsif hops > 32 then
            perform mesh.refuse(format('the event would be %s hops from the start of its flow, at most 32 are allowed', hops));
        end if;
        occurrence := mesh.next_occurrence(occurrence, split_part(emitter, '@', 1));
    end if;
    id := occurrence;
    if major > 1 then
        id := mesh.derive_id(occurrence, 'mesh.major.1', '', int2send(major::smallint));
    end if;
    bucket := mesh.bucket(key);

    lines := array[['ce-specversion', '1.0'], ['ce-id', id::text], ['ce-source', 'urn:mesh:' || service],
                   ['ce-type', event_type], ['ce-subject', key], ['ce-datacontenttype', 'application/json'],
                   ['content-type', 'application/json'],
                   ['ce-dataschema', format('urn:mesh:schema:%s.%s:%s:%s', parts[1], parts[2], major, revision)],
                   ['ce-correlationid', flow::text], ['ce-partitionkey', key], ['ce-emitter', emitter], ['mesh-hops', hops::text]]
             || case when caused_by is not null then array[['ce-causationid', caused_by::text]] end
             || case when major > 1 then array[['ce-occurrenceid', occurrence::text]] end
             || case when traceparent is not null then array[['ce-traceparent', traceparent]] end
             || inherited;
    if due_at is not null then
        lines := lines || array[['ce-duetime', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')]];
    end if;
    if due_at is not null or delay is not null then
        lines := lines || array[['ce-scheduled', 'true']];
    end if;
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    headers := array_to_json(lines);
end
$$;

-- As before, and refuses a name that can never match.
create or replace function mesh.cancel_scheduled(event_type text, key text) returns integer language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    name      constant text := substring(event_type collate "C" from '^([a-z0-9_]+[.][a-z0-9_]+)(?:[.]v[0-9]+)?$');
    cancelled integer;
begin
    if name is null or key is null then
        raise exception 'mesh.cancel_scheduled: give a type of the form <domain>.<event>, and a key'
            using errcode = 'invalid_parameter_value';
    end if;
    delete from mesh.scheduled where partition_key = key and event = name;
    get diagnostics cancelled = row_count;
    if cancelled = 0 and exists (select from mesh.declaration where paused_until is null or paused_until < now())
       and not exists (select from mesh.declared_event e where starts_with(e.event_type, name || '.')) then
        raise exception 'mesh.cancel_scheduled: % is not declared: correct it; subscribers.toml declares %', name,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)
            using errcode = 'invalid_parameter_value';
    end if;
    return cancelled;
end
$$;

-- A role that was granted tables and functions one by one keeps publishing.
grant select on mesh.declaration, mesh.declared_event to public;
grant execute on function mesh.schema_problem, mesh.declaration_problem to public;
