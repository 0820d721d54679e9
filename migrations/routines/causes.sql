-- Reads what a new event takes from its cause: its place in the flow, and the context.

-- Undoes double-quoting and percent-encoding. A value that cannot be decoded stands for itself, as in `envelope`.
create or replace function mesh.header_value(raw text) returns text language plpgsql stable strict
set search_path = pg_catalog, pg_temp as $$
declare
    literal constant text := btrim(raw, E' \t');
    value   text collate "C" := literal;
begin
    if value like '"%"' then
        value := regexp_replace(substr(value, 2, length(value) - 2), E'\\\\(.)', E'\\1', 'g');
    end if;
    if strpos(value, '%') = 0 then
        return value;
    elsif value ~ '%(?![0-9A-Fa-f]{2})' then
        return literal;
    end if;
    begin
        select convert_from(string_agg(coalesce(decode(part[1], 'hex'), convert_to(part[2], 'UTF8')), '' order by n), 'UTF8')
        into value
        from regexp_matches(value, '%(..)|([^%]+)', 'g') with ordinality as _ (part, n);
    exception when character_not_in_repertoire then
        return literal;
    end;
    return case when value ~ E'[\\x01-\\x1f\\x7f-\\x9f]' then literal else value end;
end
$$;

-- `envelope::peek` for a message's headers, or for a whole CloudEvent in structured mode. `unscoped` is the occurrence id
-- before `envelope::ids::of_source`.
create or replace function mesh.read_cause(cause jsonb, out id uuid, out occurrence uuid, out unscoped uuid, out flow uuid,
                                out hops integer, out traceparent text)
language plpgsql stable set search_path = pg_catalog, pg_temp as $$
declare
    nil         constant uuid := '00000000-0000-0000-0000-000000000000';
    source      text;
    is_external boolean;
    sent        text;
begin
    if jsonb_typeof(cause) is distinct from 'object' then
        perform mesh.refuse('the cause is not a JSON object of headers');
    elsif cause ? 'specversion' then
        select jsonb_object_agg('ce-' || lower(name collate "C"), value) into cause
        from jsonb_each_text(cause - 'data' - 'data_base64') as attribute (name, value)
        where value <> '';
    else
        -- Clients for Go and JavaScript give each header as a list of values.
        select jsonb_object_agg(name, value) into cause
        from (select lower(name collate "C"), mesh.header_value(coalesce(value ->> 0, value #>> '{}'))
              from jsonb_each(cause) as _ (name, value)
              where lower(name collate "C") in ('ce-id', 'ce-source', 'ce-occurrenceid', 'ce-correlationid', 'ce-subject',
                                                'ce-partitionkey', 'ce-traceparent', 'mesh-hops', 'mesh-id-final')
             ) as header (name, value)
        where value <> '';
    end if;
    source := replace(cause ->> 'ce-source', ' ', '%20');
    is_external := coalesce(not starts_with(source, 'urn:mesh:'), false);

    id := mesh.parse_uuid(cause ->> 'ce-id');
    if id is null or id = nil and is_external then
        id := mesh.uuid_v5('urn:mesh:event:' || source || ' ' || (cause ->> 'ce-id'));
    end if;
    if is_external and mesh.parse_uuid(cause ->> 'ce-occurrenceid') = nil then
        cause := cause - 'ce-occurrenceid';
    end if;
    unscoped := case when not cause ? 'ce-occurrenceid' then id
                     else coalesce(mesh.parse_uuid(cause ->> 'ce-occurrenceid'),
                                   mesh.uuid_v5('urn:mesh:event:' || source || ' ' || (cause ->> 'ce-occurrenceid'))) end;
    sent := coalesce(cause ->> 'ce-occurrenceid', cause ->> 'ce-id');
    occurrence := case when is_external and mesh.parse_uuid(sent) <> nil and not cause ? 'mesh-id-final'
                       then mesh.derive_id(unscoped, 'mesh.source.1', '', convert_to(source, 'UTF8'))
                       else unscoped end;

    flow := mesh.flow_id(cause ->> 'ce-correlationid');
    if flow is null or flow = nil and is_external then
        flow := coalesce(nullif(mesh.flow_id(coalesce(cause ->> 'ce-partitionkey', cause ->> 'ce-subject')), nil), occurrence);
    end if;

    if not cause ? 'ce-id' or cause is null then
        perform mesh.refuse('the header ce-id of the cause is missing');
    elsif id is null or occurrence is null then
        perform mesh.refuse('the header ce-source of the cause is missing, and an id that is no UUID needs it');
    elsif nil in (id, flow, occurrence) then
        perform mesh.refuse(format('the header %s of the cause is the nil UUID',
                                   case nil when id then 'ce-id' when occurrence then 'ce-occurrenceid' else 'ce-correlationid' end));
    elsif coalesce(cause ->> 'mesh-hops', '0') !~ '^[0-9]{1,5}$' then
        perform mesh.refuse('the header mesh-hops of the cause is no number');
    end if;
    hops := coalesce(cause ->> 'mesh-hops', '0');
    -- Tracing never blocks an event.
    traceparent := substring(cause ->> 'ce-traceparent' from '^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$');
end
$$;

-- The place of a new event in its flow. `cause` is the event that is being handled, or null. An event without a cause is in the flow
-- of its key, unless its request continues another.
create or replace function mesh.lineage(key text, cause jsonb, emitter text,
                                        out occurrence uuid, out flow uuid, out caused_by uuid, out hops integer,
                                        out traceparent text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    seed uuid;
begin
    if cause is null then
        flow := coalesce((nullif(current_setting('mesh.delivery', true), '')::jsonb ->> 'flow')::uuid, mesh.flow_id(key));
        if flow = '00000000-0000-0000-0000-000000000000' then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := 0;
        occurrence := mesh.uuid_v7();
        return;
    end if;
    select c.id, c.occurrence, c.flow, c.hops + 1, c.traceparent into caused_by, seed, flow, hops, traceparent
    from mesh.read_cause(cause) c;
    if hops > 32 then
        perform mesh.refuse(format('the event would be %s hops from the start of its flow, at most 32 are allowed', hops));
    end if;
    occurrence := mesh.next_occurrence(seed, emitter);
end
$$;

-- The headers that an event inherits, with the context that its handler has `added`. A due time of its own replaces an inherited one.
create or replace function mesh.context_headers(inherited jsonb, added jsonb, has_due_time boolean)
returns table (headers text[], is_valid boolean) language sql stable as $$
    select array_agg(array[name, value] order by name collate "C") filter (where name <> 'ce-duetime' or not has_due_time),
           count(*) filter (where name <> 'ce-duetime') <= 8
           and coalesce(sum(length(name) - 6 + length(value)) filter (where name <> 'ce-duetime'), 0) <= 512
           and bool_and(length(name) <= 23 and name collate "C" ~ '^ce-(ctx[a-z0-9]+|duetime)$' and length(value) <= 128
                        and coalesce(value, '') collate "C" ~ case name when 'ce-duetime' then '^[0-9T:.Z-]{24}$' else '^[!#$&-~]+$' end)
               is not false
    from jsonb_each_text(case when added is null then inherited else coalesce(inherited, '{}') || coalesce(
        (select jsonb_object_agg('ce-ctx' || key, value) from jsonb_each(added)), '{}') end) as _ (name, value)
$$;

-- The headers that a new event takes from its cause and from `mesh.set_context`, as pairs of name and value. The limits are
-- those of `envelope::FlowContext`.
create or replace function mesh.inherited_headers(cause jsonb) returns text[] language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    inherited jsonb;
    context   record;
    invalid   text;
begin
    select coalesce(jsonb_object_agg(name, value), '{}') into inherited
    from (select case when cause ? 'specversion' then 'ce-' else '' end || lower(name collate "C"),
                 case when cause ? 'specversion' then value #>> '{}'
                      else mesh.header_value(coalesce(value ->> 0, value #>> '{}')) end collate "C"
          from jsonb_each(cause) as _ (name, value)
          where name collate "C" ~* '^(ce-)?(ctx|duetime)') as header (name, value)
    where length(name) <= 23 and name ~ '^ce-ctx[a-z0-9]+$' and value <> ''
       or name = 'ce-duetime' and value ~ '^[0-9T:.Z-]{24}$';
    inherited := inherited || coalesce(nullif(current_setting('mesh.context', true), ''), '{}')::jsonb;

    select * into context from mesh.context_headers(inherited, null, false);
    if not context.is_valid then
        select min(substr(key, 7)) into invalid from jsonb_each_text(inherited - 'ce-duetime') where not mesh.is_header_token(value);
        perform mesh.refuse(coalesce('the context value `' || invalid || '` must be 1 to 128 visible ASCII characters without % and "',
                                     'the context may have at most 8 values, and 512 bytes of names and values'));
    end if;
    return context.headers;
end
$$;

create or replace function mesh.set_context(name text, value text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    context constant jsonb := coalesce(nullif(current_setting('mesh.context', true), ''), '{}');
begin
    if (name collate "C" ~ '^[a-z0-9]{1,17}$') is not true then
        perform mesh.refuse(format('bad context name %L: it must be 1 to 17 lower-case letters and digits', left(name, 200)));
    end if;
    perform set_config('mesh.context', (context || jsonb_build_object('ce-ctx' || name, value))::text, true);
    -- Refuses a bad value here, and not at a later publish.
    perform mesh.inherited_headers(null);
end
$$;
comment on function mesh.set_context(text, text) is 'Sets a context value for each later mesh.publish of this transaction';

-- Takes a value of any other type.
create or replace function mesh.set_context(name text, value anynonarray) returns void language sql
as 'select mesh.set_context(name, value::pg_catalog.text)';
