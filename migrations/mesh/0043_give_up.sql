-- The events of an outside call that gave up get the header `ce-gaveup`, from which a recovery learns not to call again.

-- As before, with that header. The ticket has its value percent-encoded.
create or replace function mesh.stage_under(ticket jsonb, ordinal integer, event_type text, key text, body json, cause jsonb, inout emitter text,
                                 revision integer, due_at timestamptz, delay interval,
                                 out id uuid, out flow uuid, out caused_by uuid, out bucket integer, out headers text)
language plpgsql as $$
declare
    is_request  constant boolean := coalesce(ticket ? 'root', false);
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
    is_first    boolean;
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
        when ticket = '"batch"' then 'the transaction has several deliveries, so an event has no one cause: use mesh.apply'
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
    if problem is null and ordinal is null then
        problem := mesh.declaration_problem(
            event_type, case when ticket is null or is_request then split_part(emitter, '@', 1) end, body);
    end if;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;

    major := substr(parts[3], 2);
    emitter := service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end;
    if is_request then
        -- As in Rust, the first published event has the request's own id, and causes the later ones.
        caused_by := ticket ->> 'id';
        occurrence := ticket ->> 'root';
        flow := (mesh.lineage(key, null, emitter)).flow;
        hops := (caused_by is not null)::integer;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif ticket is not null then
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
    end if;
    if ordinal is not null then
        occurrence := mesh.derive_id(occurrence, 'mesh.event.1', split_part(emitter, '@', 1), int4send(ordinal));
    elsif caused_by is not null or is_request then
        occurrence := mesh.next_occurrence(occurrence, split_part(emitter, '@', 1));
    end if;
    is_first := is_request and caused_by is null and due_at is null and delay is null;
    if is_first then
        occurrence := ticket ->> 'root';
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
             || case when ticket ? 'gave_up' then array[['ce-gaveup', ticket ->> 'gave_up']] end
             || inherited;
    if due_at is not null then
        lines := lines || array[['ce-duetime', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')]];
    end if;
    if due_at is not null or delay is not null then
        lines := lines || array[['ce-scheduled', 'true']];
    end if;
    if is_first then
        lines := lines || case when ticket ? 'digest' then array[['ce-requestdigest', ticket ->> 'digest']] end;
        perform set_config('mesh.delivery', (ticket || jsonb_build_object('id', id))::text, true);
    end if;
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    headers := array_to_json(lines);
end
$$;
