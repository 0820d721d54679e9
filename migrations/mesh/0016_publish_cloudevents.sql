-- `mesh.publish` takes any CloudEvent as its cause, a `jsonb` body and keys of other types. `mesh.claim` is new; the other
-- functions are their parts, and no interface. No string here has a backslash outside of E'', so every one reads the same
-- with either value of standard_conforming_strings.

-- A PL/pgSQL body is parsed in the caller's session, and these two have such strings.
alter function mesh.sha1(bytea) set standard_conforming_strings = on;
alter function mesh.body_problem(json) set standard_conforming_strings = on;

-- The UUIDv5 of a name in the URL namespace.
create function mesh.uuid_v5(name text) returns uuid language sql stable strict
return mesh.uuid_of(mesh.sha1(uuid_send('6ba7b811-9dad-11d1-80b4-00c04fd430c8') || convert_to(name, 'UTF8')), 5);

-- Undoes double-quoting and percent-encoding. A value that cannot be decoded stands for itself, as in `envelope`.
create function mesh.header_value(raw text) returns text language plpgsql stable strict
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
create function mesh.read_cause(cause jsonb, out id uuid, out occurrence uuid, out unscoped uuid, out flow uuid,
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

-- The occurrence id of the next event that `emitter` publishes in this transaction because of `seed`.
--
-- Ids derive from the event's position in the handling. Settings of the transaction count the positions, and roll back with
-- savepoints. Every write copies a setting whole, so the counters are spread over 256 of them; a setting for each counter
-- would stay allocated for the rest of the session.
create function mesh.next_occurrence(seed uuid, emitter text) returns uuid language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    first    constant uuid := mesh.derive_id(seed, 'mesh.event.1', emitter, int4send(0));
    setting  constant text := 'mesh.published_' || right(first::text, 2);
    counters constant text collate "C" := coalesce(current_setting(setting, true), '');
    label    constant text := first || '=';
    ordinal  constant integer := nullif(split_part(split_part(counters, label, 2), ';', 1), '');
begin
    if ordinal is null then
        perform set_config(setting, counters || label || '1;', true);
        return first;
    end if;
    perform set_config(setting, replace(counters, label || ordinal, label || (ordinal + 1)), true);
    return mesh.derive_id(seed, 'mesh.event.1', emitter, int4send(ordinal));
end
$$;

-- The place of a new event in its flow. `cause` is the event that is being handled, or null.
create or replace function mesh.lineage(key text, cause jsonb, emitter text,
                                        out occurrence uuid, out flow uuid, out caused_by uuid, out hops integer,
                                        out traceparent text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    seed uuid;
begin
    if cause is null then
        flow := mesh.flow_id(key);
        if flow = '00000000-0000-0000-0000-000000000000' then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := 0;
        occurrence := mesh.uuid_of(substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3)
                                   || substr(uuid_send(gen_random_uuid()), 7), 7);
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

create function mesh.claim(cause jsonb, subscriber text) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    -- A program that inserted its claims itself has recorded the unscoped id.
    insert into mesh.inbox (event_id, subscriber)
    select c.occurrence, claim.subscriber
    from mesh.read_cause(cause) c
    where not exists (select from mesh.inbox i where i.event_id = c.unscoped and i.subscriber = claim.subscriber)
    on conflict do nothing;
    return found;
end
$$;
comment on function mesh.claim is 'Records a delivery in the inbox, in the transaction of the caller. False for a duplicate';

-- A literal or a parameter without a type fits `json` and `jsonb` alike, which would make such a call ambiguous. So the
-- overloads for `jsonb` take the event type as a domain: PostgreSQL prefers `text`, and with it the overload for `json`.
create domain mesh.event_type as text;

create function mesh.publish(event_type mesh.event_type, key text, body jsonb, cause jsonb default null,
                             emitter text default 'sql', revision integer default 1)
returns uuid language sql
return mesh.publish(event_type::text, key, body::json, cause, emitter, revision);

create function mesh.publish(event_type text, key anynonarray, body json, cause jsonb default null,
                             emitter text default 'sql', revision integer default 1)
returns uuid language sql
as 'select mesh.publish(event_type, key::pg_catalog.text, body, cause, emitter, revision)';

create function mesh.publish(event_type mesh.event_type, key anynonarray, body jsonb, cause jsonb default null,
                             emitter text default 'sql', revision integer default 1)
returns uuid language sql
as 'select mesh.publish(event_type::pg_catalog.text, key::pg_catalog.text, body::pg_catalog.json, cause, emitter, revision)';

-- A role that was granted the functions one by one keeps publishing. These parts write nothing but settings.
grant execute on function mesh.uuid_v5, mesh.header_value, mesh.read_cause, mesh.next_occurrence to public;
