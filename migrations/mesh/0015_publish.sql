-- `mesh.publish`: what `Tx::publish` does, for any language that can call a function in its own transaction. The functions
-- before it are its parts, and no interface. All run with the caller's rights.

create function mesh.refuse(why text) returns void language plpgsql as $$
begin
    raise exception 'mesh.publish: %', why using errcode = 'invalid_parameter_value';
end
$$;

-- PostgreSQL has SHA-1 only in extensions, which a service's role may not be allowed to create. It is used for names, not
-- for security (RFC 3174).
create function mesh.sha1(message bytea) returns bytea language plpgsql immutable strict
set search_path = pg_catalog, pg_temp as $$
declare
    mask   constant bigint := 4294967295;
    padded constant bytea := message || '\x80'::bytea || decode(repeat('00', (119 - length(message) % 64) % 64), 'hex')
                             || int8send(length(message) * 8::bigint);
    h bigint[] := array[1732584193, 4023233417, 2562383102, 271733878, 3285377520];
    w bigint[];
    a bigint; b bigint; c bigint; d bigint; e bigint; t bigint;
begin
    for block in 0 .. length(padded) / 64 - 1 loop
        a := h[1]; b := h[2]; c := h[3]; d := h[4]; e := h[5];
        for i in 0 .. 79 loop
            if i < 16 then
                w[i] := ('x' || encode(substr(padded, block * 64 + i * 4 + 1, 4), 'hex'))::bit(32)::bigint;
            else
                t := w[i - 3] # w[i - 8] # w[i - 14] # w[i - 16];
                w[i] := ((t << 1) | (t >> 31)) & mask;
            end if;
            t := (((a << 5) | (a >> 27)) + e + w[i] + case i / 20
                      when 0 then ((b & c) | ((b # mask) & d)) + 1518500249
                      when 1 then (b # c # d) + 1859775393
                      when 2 then ((b & c) | (b & d) | (c & d)) + 2400959708
                      else (b # c # d) + 3395469782
                  end) & mask;
            e := d; d := c; c := ((b << 30) | (b >> 2)) & mask; b := a; a := t;
        end loop;
        h := array[(h[1] + a) & mask, (h[2] + b) & mask, (h[3] + c) & mask, (h[4] + d) & mask, (h[5] + e) & mask];
    end loop;
    return (select string_agg(substr(int8send(word), 5), '' order by n) from unnest(h) with ordinality as _ (word, n));
end
$$;

-- The first 16 bytes as a UUID of this version.
create function mesh.uuid_of(bytes bytea, version integer) returns uuid language sql immutable strict
return encode(set_byte(set_byte(substr(bytes, 1, 16), 6, (get_byte(bytes, 6) & 15) | (version << 4)),
                       8, (get_byte(bytes, 8) & 63) | 128), 'hex')::uuid;

-- Null for any text that `envelope` does not take for a UUID. PostgreSQL's own cast takes other spellings.
create function mesh.parse_uuid(spelled text) returns uuid language sql immutable strict
return case when spelled collate "C" ~ replace('^([0-9A-Fa-f]{32}|U|\{U\}|urn:uuid:U)$', 'U',
                                               '[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}')
            then replace(spelled, 'urn:uuid:', '')::uuid end;

-- `envelope::ids::flow`.
create function mesh.flow_id(key text) returns uuid language sql stable strict
return coalesce(mesh.parse_uuid(key), mesh.uuid_of(mesh.sha1(
    uuid_send('6ba7b811-9dad-11d1-80b4-00c04fd430c8') || convert_to('urn:mesh:flow:' || key, 'UTF8')), 5));

-- `envelope::ids::derive` and `of_major`.
create function mesh.derive_id(cause uuid, family text, emitter text, discriminator bytea) returns uuid
language sql stable strict
return mesh.uuid_of(substr(uuid_send(cause), 1, 6) || sha256(
    int8send(length(family)::bigint) || convert_to(family, 'UTF8') || int8send(16::bigint) || uuid_send(cause)
    || int8send(length(emitter)::bigint) || convert_to(emitter, 'UTF8')
    || int8send(length(discriminator)::bigint) || discriminator), 8);

-- `envelope::bucket`: FNV-1a, modulo 64.
create function mesh.bucket(key text) returns integer language plpgsql stable strict
set search_path = pg_catalog, pg_temp as $$
declare
    bytes constant bytea := convert_to(key, 'UTF8');
    hash  bigint := 2166136261;
begin
    for i in 0 .. length(bytes) - 1 loop
        hash := ((hash # get_byte(bytes, i)) * 16777619) & 4294967295;
    end loop;
    return hash % 64;
end
$$;

-- Why `envelope::encode` would refuse the body; null when it would not. `json` keeps repeated fields and the spelling of numbers.
create function mesh.body_problem(body json) returns text language plpgsql stable strict
set search_path = pg_catalog, pg_temp as $$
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

-- The place of a new event in its flow. `cause` holds the headers of the event that is being handled, or is null.
create function mesh.lineage(key text, cause jsonb, emitter text,
                             out occurrence uuid, out flow uuid, out caused_by uuid, out hops integer, out traceparent text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    nil     constant uuid := '00000000-0000-0000-0000-000000000000';
    seed    uuid;
    counts  jsonb;
    counter text;
    ordinal integer;
begin
    if cause is null then
        flow := mesh.flow_id(key);
        if flow = nil then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := 0;
        occurrence := mesh.uuid_of(substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3)
                                   || substr(uuid_send(gen_random_uuid()), 7), 7);
        return;
    elsif jsonb_typeof(cause) <> 'object' then
        perform mesh.refuse('the cause is not a JSON object of headers');
    end if;
    select jsonb_object_agg(lower(name), value) into cause from jsonb_each_text(cause) as header (name, value);
    caused_by := nullif(mesh.parse_uuid(cause ->> 'ce-id'), nil);
    flow := nullif(mesh.parse_uuid(cause ->> 'ce-correlationid'), nil);
    seed := nullif(mesh.parse_uuid(coalesce(cause ->> 'ce-occurrenceid', cause ->> 'ce-id')), nil);
    if caused_by is null or flow is null or seed is null then
        perform mesh.refuse(format('the header %s of the cause is missing or no UUID', case
            when caused_by is null then 'ce-id' when flow is null then 'ce-correlationid' else 'ce-occurrenceid' end));
    elsif coalesce(cause ->> 'mesh-hops', '0') !~ '^[0-9]{1,5}$' then
        perform mesh.refuse('the header mesh-hops of the cause is no number');
    end if;
    hops := coalesce(cause ->> 'mesh-hops', '0')::integer + 1;
    if hops > 32 then
        perform mesh.refuse(format('the event would be %s hops from the start of its flow, at most 32 are allowed', hops));
    end if;
    -- Tracing never blocks an event.
    traceparent := substring(cause ->> 'ce-traceparent' from '^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$');
    -- Ids derive from the event's position in the handling. A setting of the transaction counts, and rolls back with savepoints.
    counts := coalesce(nullif(current_setting('mesh.published', true), ''), '{}');
    counter := seed || ' ' || emitter;
    ordinal := coalesce((counts ->> counter)::integer, 0);
    perform set_config('mesh.published', (counts || jsonb_build_object(counter, ordinal + 1))::text, true);
    occurrence := mesh.derive_id(seed, 'mesh.event.1', emitter, int4send(ordinal));
end
$$;

create function mesh.publish(event_type text, key text, body json, cause jsonb default null, emitter text default 'sql',
                             revision integer default 1)
returns uuid language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    parts   constant text[] := regexp_match(event_type collate "C",
                                            '^([a-z][a-z0-9_]{0,31})[.]([a-z][a-z0-9_]{0,31})[.]v([1-9][0-9]{0,2})$');
    service constant text := (select name from mesh.service);
    major   constant integer := parts[3];
    problem text;
    place   record;
    id      uuid;
    bucket  integer;
    lines   text;
begin
    problem := case
        when service is null then 'this database belongs to no service yet: run `meshctl relay SERVICE migrate`'
        when parts is null then format('the type %L is not of the form <domain>.<event>.v<major>', event_type)
        when parts[1] <> service then format('the service %s cannot publish an event of the domain %s', service, parts[1])
        when (key collate "C" ~ '^[!#$&-~]{1,128}$') is not true
            then format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "', left(key, 200))
        when (emitter collate "C" ~ '^[!#$&-?A-~]{1,128}(@[!#$&-~]{1,128})?$') is not true
            then format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200))
        when (revision between 0 and 65535) is not true then format('bad revision %L: it must be 0 to 65535', revision)
        when exists (select from mesh.held_event h
                     join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
                     where h.partition_key = key and d.state <> 'discarded')
            then format('the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', key)
        when body is null then 'the body is not one JSON object'
        else mesh.body_problem(body)
    end;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;
    place := mesh.lineage(key, cause, service || '/' || split_part(emitter, '@', 1));
    id := case when major = 1 then place.occurrence
               else mesh.derive_id(place.occurrence, 'mesh.major.1', '', int2send(major::smallint)) end;
    bucket := mesh.bucket(key);
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    select array_to_json(array_agg(array[name, value] order by position))::text into lines
    from (values (1, 'ce-specversion', '1.0'), (2, 'ce-id', id::text), (3, 'ce-source', 'urn:mesh:' || service),
                 (4, 'ce-type', event_type), (5, 'ce-subject', key), (6, 'ce-datacontenttype', 'application/json'),
                 (7, 'content-type', 'application/json'),
                 (8, 'ce-dataschema', format('urn:mesh:schema:%s.%s:%s:%s', parts[1], parts[2], major, revision)),
                 (9, 'ce-correlationid', place.flow::text), (10, 'ce-partitionkey', key),
                 (11, 'ce-emitter', service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end),
                 (12, 'mesh-hops', place.hops::text), (13, 'ce-causationid', place.caused_by::text),
                 (14, 'ce-occurrenceid', case when major > 1 then place.occurrence::text end),
                 (15, 'ce-traceparent', place.traceparent)) as header (position, name, value)
    where value is not null;
    -- The key's row is locked before `seq` is drawn, so that for one key the order of `seq` is the order of commits.
    with bumped as (
        insert into mesh.key_version as k (partition_key, version) values (key, 1)
        on conflict (partition_key) do update set version = k.version + 1
        returning version
    )
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    select bucket / 4, id, format('evt.%s.%s', publish.event_type, bucket), publish.event_type, key, version, lines,
           convert_to(body::text, 'UTF8')
    from bumped;
    return id;
end
$$;
comment on function mesh.publish is 'Inserts an event into the outbox, in the transaction of the caller. Returns its id';
