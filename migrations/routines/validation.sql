-- Checks an event's type, key and body, also against the declarations. A function `..._problem` returns null if all is well.

-- Raises the error with which an invalid event or call is refused.
create or replace function mesh.refuse(why text) returns void language plpgsql as $$
begin
    raise exception 'mesh.publish: %', why using errcode = 'invalid_parameter_value';
end
$$;

-- Why an event may not be published, or null. Lengths are checked apart, because a bounded repetition makes a regular expression slow.
create or replace function mesh.event_problem(ticket jsonb, service text, event_type text, key text, body json, emitter text, revision integer)
returns text language plpgsql stable as $$
declare
    domain    constant text := split_part(event_type, '.', 1);
    -- The sidecar has checked the form of the types that a ticket lists. It is null if there is no list.
    is_listed constant boolean := ticket -> 'publishes' ? event_type;
begin
    if service is null then
        return 'this database belongs to no service yet: run `meshctl sidecar SERVICE migrate`';
    elsif ticket = 'false' then
        return 'mesh.claim has returned false in this transaction, so it must do nothing';
    elsif ticket = '"batch"' then
        return 'the transaction has several deliveries, so an event has no one cause: use mesh.apply';
    elsif (is_listed or event_type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
                        and length(domain) <= 32 and length(split_part(event_type, '.', 2)) <= 32) is not true then
        return format('the type %L is not of the form <domain>.<event>.v<major>', event_type);
    elsif domain <> service then
        return format('the service %s cannot publish an event of the domain %s', service, domain);
    elsif not is_listed then
        return format('%s is not in `publishes` of the subscriber %s', event_type, ticket ->> 'subscriber');
    elsif not mesh.is_header_token(key) then
        return format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "; '
                      'key the event by a field that holds the id in hex, or its hash', left(key, 200));
    elsif (emitter collate "C" ~ '^[!#$&-?A-~]+(@[!#$&-~]+)?$' and length(split_part(emitter, '@', 1)) <= 128
           and length(emitter) - strpos(emitter, '@') <= 128) is not true then
        return format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200));
    elsif (revision between 0 and 65535) is not true then
        return format('bad revision %L: it must be 0 to 65535', revision);
    elsif body is null then
        return 'the body is not one JSON object';
    elsif not mesh.is_plain_body(body) then
        return mesh.body_problem(body);
    end if;
    return null;
end
$$;

create or replace function mesh.is_header_token(value text) returns boolean language sql immutable
return coalesce(length(value) between 1 and 128 and value collate "C" !~ '[^!#$&-~]', false);
comment on function mesh.is_header_token is 'Whether a key or a context value is 1 to 128 visible ASCII characters without % and "';

-- Whether JSON has a NUL character or a lone surrogate, which PostgreSQL's functions cannot read. It returns null for null without
-- being `strict`, because the planner does not inline a strict function that has `and`.
create or replace function mesh.has_bad_escape(spelled text) returns boolean language sql immutable
return strpos(spelled, E'\\u') > 0
       and regexp_replace(lower(replace(spelled, E'\\\\', '_') collate "C"), E'\\\\ud[89ab]..\\\\ud[c-f]..', '', 'g')
           ~ E'\\\\u(0000|d[89a-f])';

-- True for most valid bodies, and for no invalid one, at a fraction of the cost of `mesh.body_problem`.
create or replace function mesh.is_plain_body(body json) returns boolean language plpgsql stable strict
set search_path = pg_catalog, pg_temp as $$
declare
    spelled constant text collate "C" := body;
    pieces  text[];
    bare    text collate "C" := '';
begin
    -- At most four bytes a character in UTF-8, whatever the database's encoding.
    if length(spelled) > 15360 or not starts_with(spelled, '{') or strpos(spelled, E'\\') > 0 then
        return false;
    end if;
    -- Without escapes, every second piece lies outside the strings.
    pieces := string_to_array(spelled, '"');
    for place in 1 .. cardinality(pieces) by 2 loop
        bare := bare || pieces[place];
    end loop;
    if bare ~ 'null|[0-9][eE]|[0-9]{16}' or length(bare) - length(translate(bare, '[{', '')) > 32 then
        return false;
    end if;
    -- `jsonb` drops a repeated field, and with it some quotes.
    return cardinality(pieces) = cardinality(string_to_array(body::jsonb::text, '"'));
end
$$;

-- Why `envelope::encode` would refuse the body; null when it would not. `json` keeps repeated fields and the spelling of numbers.
create or replace function mesh.body_problem(body json) returns text language plpgsql stable strict
set search_path = pg_catalog, pg_temp set standard_conforming_strings = on as $$
declare
    bytes   constant integer := length(convert_to(body::text, 'UTF8'));
    -- Without escaped backslashes, each one that is left begins an escape.
    escapes constant text := lower(replace(body::text, E'\\\\', '_'));
begin
    if bytes > 61440 then
        return format('the body has %s bytes, at most 61440 are allowed', bytes);
    elsif json_typeof(body) <> 'object' then
        return 'the body is not one JSON object';
    elsif strpos(escapes, E'\\u0000') > 0 then
        return 'the body has a NUL character in a string';
    elsif regexp_replace(escapes, '[\\]ud[89ab]..[\\]ud[c-f]..', '', 'g') ~ '[\\]ud[89a-f]' then
        return 'the body has a lone surrogate in a string';
    end if;
    return (
        with recursive node (path, value, depth, is_repeated) as (
            select '$', body, 1, false
            union all
            select n.path || child.step, child.value, n.depth + 1, child.is_repeated
            from node n cross join lateral (
                select '.' || key, value, count(*) over (partition by key collate "C") > 1
                from json_each(case when json_typeof(n.value) = 'object' then n.value end)
                union all
                select '[' || (place - 1) || ']', value, false
                from json_array_elements(case when json_typeof(n.value) = 'array' then n.value end)
                     with ordinality as element (value, place)
            ) as child (step, value, is_repeated)
            where n.depth <= 32
        )
        select format(problem, path)
        from node cross join lateral (
            select case
                when is_repeated then 'the body has the field %s twice'
                when json_typeof(value) = 'null' then 'the body has null at %s: leave the field out instead'
                when json_typeof(value) in ('object', 'array') and depth > 32 then 'the body is nested deeper than 32 at %s'
                when json_typeof(value) <> 'number' then null
                -- `numeric` has an end as well.
                when value::text ~ '[eE][+]?0*[1-9][0-9]{4}' then 'the body has a number out of range at %s'
                when value::text ~ '[eE]-0*[1-9][0-9]{4}' then null
                when abs(value::text::numeric) > case when value::text ~ '[.eE]' then 1.7976931348623158e308
                                                      else 9007199254740991 end
                    then 'the body has a number out of range at %s'
            end
        ) as found (problem)
        where problem is not null
        limit 1
    );
end
$$;

-- How an event contradicts the declarations, or null. A null `emitter`, and the default `sql`, may publish any declared event.
create or replace function mesh.declaration_problem(event_type text, emitter text, body json) returns text language plpgsql stable as $$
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
            '%s is not declared by the service, which declares %s: correct it, or add it to [publishers] in subscribers.toml, '
            'or in Rust to a Service::publisher', event_type,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)) end;
    elsif emitter <> 'sql' and emitter <> all (declared.emitters) then
        return format('the emitter %s does not declare %s: pass %s, or add it to [publishers] in subscribers.toml, '
                      'or in Rust to a Service::publisher',
                      emitter, event_type, coalesce(nullif(array_to_string(declared.emitters, ' or '), ''), 'no emitter'));
    elsif declared.schema is null then
        return null;
    end if;
    return 'the schema of ' || event_type || ' refuses this body: ' || mesh.schema_problem(body::jsonb, declared.schema, 'body');
end
$$;

-- The first place where a value violates a schema, or null. It names no value, because that may be personal.
create or replace function mesh.schema_problem(value jsonb, schema jsonb, path text) returns text language plpgsql immutable strict as $$
declare
    kind    constant text := jsonb_typeof(value);
    wanted  constant text := schema ->> 'type';
    problem text;
    field   jsonb;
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
        for place in 0 .. coalesce(jsonb_array_length(schema -> 'fields'), 0) - 1 loop
            field := schema -> 'fields' -> place;
            if value ? (field ->> 'name') then
                problem := mesh.schema_problem(value -> (field ->> 'name'), field, concat(path, '.', field ->> 'name'));
            elsif field ? 'required' then
                problem := format('%s.%s is required', path, field ->> 'name');
            end if;
            exit when problem is not null;
        end loop;
    end if;
    return problem;
end
$$;
