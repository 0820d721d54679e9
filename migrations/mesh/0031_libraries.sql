-- For the libraries: `mesh.claim_all` or `mesh.claim_request` begins a transaction, and `mesh.apply` ends it. `mesh.read_saga` reads
-- a saga's state. Each takes and returns text, so that every ORM calls it alike. The other functions are their parts, and no interface.
--
-- Three settings of the transaction hold what was claimed. `mesh.delivery` is the ticket from which `mesh.stage` takes an event's
-- cause, `mesh.deliveries` has one ticket a line, and `mesh.request` is what `mesh.apply` stores of a request.

-- `mesh.stage` under a given ticket, which may be a request's. With `ordinal`, the event's position among those of its cause, the
-- caller has counted it, and checks its schema. Both callers set the search path.
create function mesh.stage_under(ticket jsonb, ordinal integer, event_type text, key text, body json, cause jsonb, inout emitter text,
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

create or replace function mesh.stage(event_type text, key text, body json, cause jsonb, inout emitter text, revision integer,
                                      due_at timestamptz, delay interval,
                                      out id uuid, out flow uuid, out caused_by uuid, out bucket integer, out headers text)
language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    ticket constant jsonb := case when cause is null or cause ? 'delivery' then nullif(current_setting('mesh.delivery', true), '') end;
    staged record := mesh.stage_under(ticket, null, event_type, key, body, cause, emitter, revision, due_at, delay);
begin
    emitter := staged.emitter;
    id := staged.id;
    flow := staged.flow;
    caused_by := staged.caused_by;
    bucket := staged.bucket;
    headers := staged.headers;
end
$$;

-- A role that was granted the functions one by one keeps publishing. This part writes nothing but settings.
grant execute on function mesh.stage_under to public;

-- Whether JSON has a NUL character or a lone surrogate, which PostgreSQL's functions cannot read.
create function mesh.has_bad_escape(spelled text) returns boolean language sql immutable strict
return strpos(spelled, E'\\u') > 0
       and regexp_replace(lower(replace(spelled, E'\\\\', '_') collate "C"), E'\\\\ud[89ab]..\\\\ud[c-f]..', '', 'g')
           ~ E'\\\\u(0000|d[89a-f])';

create function mesh.refuse_commit() returns void language plpgsql as $$
begin
    raise exception 'mesh.apply: this transaction cannot be committed: a handler must leave the commit to its library, and a rehearsal '
                    'is rolled back' using errcode = 'invalid_transaction_termination';
end
$$;

-- Makes the commit fail until `mesh.apply` has closed the cursor, so that no claim commits without its events. PostgreSQL runs a held
-- cursor at the commit. Unlike a deferred trigger it needs no row, and `set constraints` does not reach it.
create function mesh.await_apply() returns void language plpgsql as $$
begin
    execute 'declare mesh_awaits_apply cursor with hold for select mesh.refuse_commit()';
end
$$;

-- Claims a dead letter's delivery, for a redrive or a rehearsal.
create function mesh.claim_letter(delivery text) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket constant jsonb := delivery;
begin
    if ticket ? 'rehearsal' then
        update mesh.dead_letter set state = 'dead', discarded_at = null, discarded_by = null, discard_reason = null
        where id = (ticket #>> '{letter,id}')::bigint and state = 'discarded';
    end if;
    if not mesh.claim(delivery) then
        return false;
    end if;
    -- Asked after writing to the inbox: a rebuild waits only for the transactions that have done so.
    if exists (select from mesh.rebuild where subscriber = ticket ->> 'subscriber' and state in ('resetting', 'feeding')) then
        raise exception 'mesh.claim_all: a rebuild of % has begun', ticket ->> 'subscriber' using errcode = 'object_in_use';
    end if;
    return true;
end
$$;

-- Claims the reset of a read model: the rebuild goes on only if the hooks commit.
create function mesh.claim_reset(reset jsonb) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    update mesh.rebuild
    set state = 'feeding', is_incomplete = true, stream_created = (reset ->> 'stream_created')::timestamptz,
        first_sequence = (reset ->> 'first')::bigint, next_sequence = (reset ->> 'first')::bigint,
        last_sequence = (reset ->> 'last')::bigint, set_aside = 0, error = null
    where reset -> 'subscribers' ? subscriber and run = (reset ->> 'run')::integer and state = 'resetting';
    return found;
end
$$;

create function mesh.claim_all(deliveries text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    lines   text[];
    tickets jsonb[];
    first   jsonb;
    name    text;
    claimed uuid[];
    id      uuid;
    seeds   text[];
    setting text;
begin
    if starts_with(ltrim(deliveries), '[') then
        select array_agg(line), array_agg(case when starts_with(line, '{') then line::jsonb end) into lines, tickets
        from json_array_elements_text(deliveries::json) as line;
    end if;
    first := tickets[1];
    name := first ->> 'subscriber';
    if name is null or exists (select from unnest(tickets) as t
                               where t ->> 'subscriber' is distinct from name or not t ? 'occurrence'
                                  or cardinality(tickets) > 1 and t ?| '{letter,reset,redo}') then
        raise exception 'mesh.claim_all: pass a JSON list of the attributes `delivery` of one request of the sidecar'
            using errcode = 'invalid_parameter_value';
    end if;

    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    if exists (select from unnest(tickets) as t
               where (t ->> 'server')::numeric <> (select extract(epoch from pg_postmaster_start_time()))) then
        claimed := null;
    elsif first ? 'letter' then
        claimed := case when mesh.claim_letter(lines[1]) then array[first ->> 'occurrence'] end;
    elsif first ? 'reset' then
        claimed := case when mesh.claim_reset(first -> 'reset') then array[first ->> 'occurrence'] end;
    elsif first ? 'rebuild' then
        with inserted as (
            insert into mesh.inbox as i (event_id, subscriber, content, rebuild)
            select distinct on (1) (t ->> 'occurrence')::uuid, name, (t ->> 'content')::bigint, r.run
            from unnest(tickets) as t, mesh.rebuild r
            where r.subscriber = name and r.run = (t ->> 'rebuild')::integer and r.state = 'feeding'
            order by 1
            on conflict (event_id, subscriber) do update set rebuild = excluded.rebuild
            where coalesce(i.rebuild, 0) < excluded.rebuild and i.no_effect is distinct from 'dead_letter'
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
    else
        -- In a fixed order, so that two transactions that claim the same deliveries cannot deadlock.
        with inserted as (
            insert into mesh.inbox (event_id, subscriber, content)
            select (t ->> 'occurrence')::uuid, name, (t ->> 'content')::bigint
            from unnest(tickets) as t
            where not exists (select from mesh.dead_letter l
                              where l.subscriber = name and l.partition_key = t ->> 'key' and l.state <> 'discarded' offset 0)
              and not exists (select from mesh.dead_letter l
                              where l.partition_key = t ->> 'key' and l.is_queued and l.state = 'parked' offset 0)
              and not exists (select from mesh.rebuild r where r.subscriber = name and r.state in ('resetting', 'feeding'))
            order by 1
            on conflict do nothing
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
    end if;

    if claimed is not null then
        perform mesh.await_apply();
    end if;
    for place in 1 .. cardinality(tickets) loop
        id := tickets[place] ->> 'occurrence';
        if id = any (claimed) then
            claimed := array_remove(claimed, id);
            seeds[place] := '{"seed":"' || mesh.derive_id(id, 'mesh.named.1', first ->> 'service' || '/' || name, 'seed') || '"}';
            if (tickets[place] ->> 'attempt')::bigint > 1 then
                delete from mesh.delivery_attempt where event_id = id and subscriber = name;
            end if;
        else
            seeds[place] := 'null';
            lines[place] := 'false';
        end if;
    end loop;
    setting := set_config('mesh.deliveries', array_to_string(lines, chr(10)), true);
    setting := set_config('mesh.delivery', case when cardinality(lines) = 1 then lines[1] else '"batch"' end, true);
    -- A program that hangs would otherwise hold the claims, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', first ->> 'timeout_ms', true);
    end if;
    return '[' || array_to_string(seeds, ',') || ']';
end
$$;
comment on function mesh.claim_all is 'Claims the deliveries of one request of the sidecar, in the transaction of the caller';

-- The result of `mesh.claim_request` for a request that is turned down. `field` and `fault` name an invalid header.
create function mesh.problem(status integer, kind text, detail text, field text default null, fault text default null)
returns text language sql stable
return json_strip_nulls(json_build_object('replayed', false, 'reply', json_build_object(
    'status', status, 'retry_after', case when status in (409, 503) then 1 end,
    'body', json_build_object(
        'type', 'urn:mesh:problem:' || kind,
        'title', case status when 400 then 'Bad Request' when 409 then 'Conflict' when 422 then 'Unprocessable Entity'
                             else 'Service Unavailable' end,
        'status', status, 'detail', detail,
        'errors', case when field is not null then json_build_array(json_build_object('field', field, 'detail', fault)) end))))::text;

-- One half of the header `ce-requestdigest`.
create function mesh.digest(bytes bytea) returns text language sql immutable strict
return translate(encode(substr(sha256(bytes), 1, 16), 'base64'), '+/=', '-_');

-- Whether the database may have gone back in time. After a plain restart the sidecar gets ten seconds to compare it with the stream:
-- requests must not depend on NATS.
create function mesh.awaits_recovery() returns boolean language sql
as $$
    select exists (
        select from mesh.history
        where case when checkpoint is null or incarnation = mesh.incarnation() then false
                   else noticed_at is not null and recovered_at is null or (lineage = mesh.lineage()) is not true
                        or pg_catalog.clock_timestamp() < pg_catalog.pg_postmaster_start_time() + interval '10 seconds' end)
$$;

-- Takes an `Idempotency-Key` as the runtime does. `answer` is null if the key is new; it is then locked until the transaction ends.
create function mesh.claim_key(operation text, header text, fingerprint bytea, out key text, out digest text, out answer text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
declare
    malformed constant text := 'must be 1 to 255 visible ASCII characters';
    reused    constant text := 'was used for a request that differs in its path or body, or in its context';
    lock      text;
    stored    mesh.idempotency;
    headers   jsonb;
begin
    key := btrim(header, ' ' || chr(9));
    if starts_with(key, '"') then
        key := regexp_replace(substring(key from E'^"((?:[^"\\\\]|\\\\["\\\\])*)"$'), E'\\\\(.)', E'\\1', 'g');
    end if;
    if (length(key) <= 255 and key collate "C" ~ '^[!-~]+$') is not true then
        answer := mesh.problem(400, 'bad-request', 'Idempotency-Key ' || malformed, 'Idempotency-Key', malformed);
        return;
    end if;
    lock := concat_ws(chr(31), 'mesh/http', operation, key);
    digest := mesh.digest(convert_to(lock, 'UTF8')) || '.' || mesh.digest(convert_to(lock, 'UTF8') || fingerprint);
    if not pg_try_advisory_xact_lock(hashtextextended(lock, 0)) then
        answer := mesh.problem(409, 'request-in-progress',
                               'a request with this Idempotency-Key is still running; its reply can be had by repeating it');
        return;
    end if;
    -- Recovery stores the key of a lost request under its digest.
    select i.* into stored from mesh.idempotency i
    where i.operation = operation and i.key in (key, 'restored ' || split_part(digest, '.', 1));
    if not found then
        return;
    elsif stored.fingerprint not in (fingerprint, convert_to(split_part(digest, '.', 2), 'UTF8')) then
        answer := mesh.problem(422, 'idempotency-key-reused', 'this Idempotency-Key ' || reused, 'Idempotency-Key', reused);
        return;
    end if;
    select jsonb_object_agg(pair ->> 0, pair -> 1) into headers from jsonb_array_elements(stored.headers::jsonb) as pair;
    answer := '{"replayed":true,"reply":{' || concat_ws(',',
        '"status":' || stored.status, '"location":' || (headers -> 'location')::text,
        '"awaiting":' || (headers -> 'mesh-awaited-key')::text, '"body":' || nullif(convert_from(stored.body, 'UTF8'), '')) || '}}';
end
$$;

create function mesh.claim_request(request text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    service     constant text := (select name from mesh.service);
    -- A publisher may run inside a handler, whose ticket `mesh.apply` then puts back.
    enclosing   constant text := coalesce(current_setting('mesh.delivery', true), '');
    given       record;
    root        uuid;
    inherited   jsonb;
    fingerprint bytea;
    key         text;
    digest      text;
    answer      text;
    stored      text;
    setting     text;
begin
    if mesh.has_bad_escape(request) then
        return mesh.problem(400, 'bad-request', 'the request has a NUL character or a lone surrogate');
    end if;
    select r.* into given from json_to_record(request::json) as r (
        operation text, route text, path jsonb, body json, context jsonb, traceparent text, idempotency_key text, recorded boolean,
        rerun text);
    if service is null then
        perform mesh.refuse('this database belongs to no service yet: run `meshctl relay SERVICE migrate`');
    elsif given.operation is null or given.rerun is not null and mesh.parse_uuid(given.rerun) is null then
        raise exception 'mesh.claim_request: pass a JSON object with `operation`, and `rerun` only as the sidecar has posted it'
            using errcode = 'invalid_parameter_value';
    elsif mesh.awaits_recovery() then
        answer := 'the database was restarted or replaced, and has not been compared with the stream yet';
        if given.route is null then
            raise exception 'mesh.claim_request: %', answer using errcode = 'cannot_connect_now';
        end if;
        return mesh.problem(503, 'unavailable', answer);
    end if;

    if given.context <> '{}' then
        select jsonb_object_agg('ce-ctx' || name, value),
               case when bool_and(name collate "C" ~ '^[a-z0-9]{1,17}$' and length(value) <= 128
                                  and coalesce(value, '') collate "C" ~ '^[!#$&-~]+$') is not true
                        then 'a context value must be 1 to 128 visible ASCII characters without % and ", and its name 1 to 17 '
                             'lower-case letters and digits'
                    when count(*) > 8 or sum(length(name) + length(value)) > 512
                        then 'the context may have at most 8 values, and 512 bytes of names and values' end
        into inherited, answer from jsonb_each_text(given.context) as _ (name, value);
        if answer is not null and given.route is null then
            perform mesh.refuse(answer);
        elsif answer is not null then
            return mesh.problem(400, 'bad-request', answer);
        end if;
    end if;

    if given.idempotency_key is not null and given.rerun is null then
        -- `jsonb` sorts the fields, so neither their order nor the spacing counts.
        fingerprint := sha256(convert_to(jsonb_build_array(
            split_part(given.route, ' ', 1), given.operation, nullif(given.path, '{}'), given.body::jsonb, inherited)::text, 'UTF8'));
        select c.key, c.digest, c.answer into key, digest, answer
        from mesh.claim_key(given.operation, given.idempotency_key, fingerprint) c;
        if answer is not null then
            return answer;
        end if;
    end if;

    root := coalesce(mesh.parse_uuid(given.rerun), mesh.uuid_of(
        substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3) || substr(uuid_send(gen_random_uuid()), 7), 7));
    if given.route is not null or enclosing = '' then
        perform mesh.await_apply();
    end if;
    if given.route is not null then
        if given.recorded and given.rerun is null then
            -- The form of the runtime's `Record`. A path's parameters are text.
            stored := '{' || concat_ws(',',
                '"mesh.route":' || to_json(given.route),
                '"mesh.path":' || (select json_object_agg(p.key, p.value) from jsonb_each_text(given.path) p where p.value is not null),
                '"mesh.body":' || given.body) || '}';
        end if;
        setting := set_config('mesh.request', jsonb_build_object(
            'key', key, 'fingerprint', encode(fingerprint, 'hex'), 'record', stored)::text, true);
    end if;
    setting := set_config('mesh.delivery', jsonb_strip_nulls(jsonb_build_object(
        'service', service, 'subscriber', given.operation, 'emitter', given.operation, 'root', root, 'digest', digest,
        'inherited', inherited,
        'traceparent', case when length(given.traceparent) = 55 and given.traceparent ~ '^00-[0-9a-f]+-[0-9a-f]+-[0-9a-f][0-9a-f]$'
                            then given.traceparent end,
        'outer', case when given.route is null then enclosing end))::text, true);
    return '{"seed":"' || mesh.derive_id(root, 'mesh.named.1', service || '/' || given.operation, 'seed') || '"}';
end
$$;
comment on function mesh.claim_request is 'Begins a request, in the transaction of the caller, or returns the reply that it gets';

-- One major version of an event, ready for the outbox or the schedule.
create type mesh.staged as (id uuid, event_type text, key text, bucket integer, headers text, body text);

-- The dual-published version `older` of an event that is staged already.
create function mesh.older_version(ticket jsonb, newest mesh.staged, older json) returns mesh.staged language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    event      constant text := regexp_replace(newest.event_type, '[.]v[0-9]+$', '');
    revision   constant text := coalesce(older ->> 'revision', '1');
    occurrence constant uuid := substring(newest.headers from '"ce-occurrenceid","([^"]+)"');
    version    mesh.staged := newest;
    major      integer;
    problem    text;
begin
    version.event_type := older ->> 'type';
    version.body := older -> 'data';
    major := substring(version.event_type from '^' || replace(event, '.', '[.]') || '[.]v([1-9][0-9]?[0-9]?)$');
    problem := case
        when (major < substring(newest.event_type from '[0-9]+$')::integer) is not true
            then format('%L is no older major version of %s', left(version.event_type, 200), newest.event_type)
        when not ticket -> 'publishes' ? version.event_type
            then format('%s is not in `publishes` of the subscriber %s', version.event_type, ticket ->> 'subscriber')
        when revision !~ '^[0-9]{1,4}$' then format('bad revision %L', left(revision, 200))
        when version.body is null then 'the body is not one JSON object'
        else coalesce(case when not mesh.is_plain_body(version.body::json) then mesh.body_problem(version.body::json) end,
                      mesh.declaration_problem(version.event_type, case when ticket ? 'root' then ticket ->> 'emitter' end,
                                               version.body::json))
    end;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;
    version.id := case when major = 1 then occurrence else mesh.derive_id(occurrence, 'mesh.major.1', '', int2send(major::smallint)) end;
    select array_to_json(array_agg(array[pair ->> 0, case pair ->> 0
               when 'ce-id' then version.id::text when 'ce-type' then version.event_type
               when 'ce-dataschema' then format('urn:mesh:schema:%s:%s:%s', event, major, revision) else pair ->> 1 end] order by place))
    into version.headers from json_array_elements(newest.headers::json) with ordinality as _ (pair, place);
    return version;
end
$$;

-- Whether the stream holds this event already, from a transaction that the database has lost. The rules are those of `mesh.publish`.
create function mesh.settle_held(version mesh.staged) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    held mesh.held_event;
begin
    if not exists (select from mesh.held_event h
                   join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
                   where h.partition_key = version.key and (d.state <> 'discarded' or h.event_id = version.id)) then
        return false;
    end if;
    delete from mesh.held_event h using mesh.dead_letter d
    where d.event_id = h.letter_event_id and d.subscriber = h.subscriber and d.state <> 'discarded'
      and (h.event_id, h.event_type, h.partition_key) = (version.id, version.event_type, version.key)
      and convert_from(h.payload, 'UTF8')::jsonb = version.body::jsonb
    returning h.* into held;
    if not found then
        perform mesh.refuse(format(
            'the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', version.key));
    end if;
    delete from mesh.dead_letter d
    where d.event_id = held.letter_event_id and d.subscriber = held.subscriber
      and not exists (select from mesh.held_event h where h.letter_event_id = d.event_id and h.subscriber = d.subscriber);
    return true;
end
$$;

-- Inserts events into the outbox, in order. The rows of their keys are locked first, in a fixed order, so that for one key the order
-- of `seq` is the order of commits, and two batches cannot deadlock.
create function mesh.insert_staged(events mesh.staged[]) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    versions jsonb;
begin
    with bumped as (
        insert into mesh.key_version as k (partition_key, version)
        select e.key, count(*) from unnest(events) e group by e.key order by e.key
        on conflict (partition_key) do update set version = k.version + excluded.version
        returning partition_key, version
    )
    select jsonb_object_agg(partition_key, version) into versions from bumped;
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    select e.bucket / 4, e.id, 'evt.' || e.event_type || '.' || e.bucket, e.event_type, e.key,
           (versions -> e.key)::bigint + 1 - row_number() over (partition by e.key collate "C" order by e.ordinality desc),
           e.headers, convert_to(e.body, 'UTF8')
    from unnest(events) with ordinality e
    order by e.ordinality;
end
$$;

create function mesh.schedule_staged(versions mesh.staged[], due timestamptz, flow uuid, caused_by uuid, emitter text) returns void
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    first constant mesh.staged := versions[1];
begin
    -- When a lost transaction is repeated late, the stream may already hold what it scheduled.
    if exists (select from mesh.outbox_sent s where s.event_id = first.id) then
        return;
    end if;
    insert into mesh.key_version (partition_key, version)
    select first.key, 0 where not exists (select from mesh.key_version k where k.partition_key = first.key)
    on conflict do nothing;
    insert into mesh.scheduled
        (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
    select due, regexp_replace(first.event_type, '[.]v[0-9]+$', ''), first.key, flow, caused_by, emitter, array_agg(v.id),
           array_agg('evt.' || v.event_type || '.' || v.bucket), array_agg(v.event_type), array_agg(v.headers),
           array_agg(convert_to(v.body, 'UTF8'))
    from unnest(versions) v;
end
$$;

-- Stores a request's reply under its key, and its record under its first event.
create function mesh.finish_request(ticket jsonb, reply json, first_event uuid) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    request constant jsonb := current_setting('mesh.request');
    body    constant text := nullif((reply -> 'body')::text, 'null');
    status  constant text := reply ->> 'status';
begin
    if (status ~ '^[2-5][0-9][0-9]$') is not true then
        raise exception 'mesh.apply: a request needs a `reply` with a `status`' using errcode = 'invalid_parameter_value';
    end if;
    if request ->> 'record' is not null and first_event is not null then
        insert into mesh.request (event_id, request) values (first_event, request ->> 'record') on conflict do nothing;
    end if;
    if request ->> 'key' is not null then
        insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
        select ticket ->> 'subscriber', request ->> 'key', decode(request ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
               status::smallint, coalesce(array_to_json(array_agg(array[name, value]))::text, '[]'), convert_to(coalesce(body, ''), 'UTF8')
        from (values ('location', reply ->> 'location'), ('mesh-awaited-key', reply ->> 'awaiting'),
                     ('content-type', case when body is not null then 'application/json' end)) as _ (name, value)
        where value is not null;
    end if;
end
$$;

-- The events in the outbox that a delivery has published, also from a trigger.
create function mesh.published_by(ticket jsonb) returns setof mesh.outbox language sql set search_path = pg_catalog, pg_temp
as $$
    select * from mesh.outbox o
    where strpos(o.headers, format('["ce-causationid","%s"]', ticket ->> 'id')) > 0
      and strpos(o.headers, format('["ce-emitter","%s/%s"]', ticket ->> 'service', ticket ->> 'emitter')) > 0
$$;

-- Lets a lost delivery commit only if it publishes what the stream holds, or nothing if the stream holds nothing. The sidecar then
-- takes those events out of the outbox, while the relay still waits for the recovery.
create function mesh.finish_redo(ticket jsonb) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    expected constant jsonb := ticket #> '{redo,events}';
    missing  jsonb;
begin
    select e into missing from jsonb_array_elements(expected) as e
    where not exists (select from mesh.published_by(ticket) o
                      where (o.event_id::text, o.event_type, o.partition_key) = (e ->> 'id', e ->> 'type', e ->> 'key')
                        and convert_from(o.payload, 'UTF8')::jsonb = (e ->> 'body')::jsonb)
    limit 1;
    if found then
        perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                   missing ->> 'type', missing ->> 'id'));
    elsif expected = '[]' and exists (select from mesh.published_by(ticket)) then
        perform mesh.refuse('the delivery publishes, so it has to wait for the transactions that the database has lost');
    end if;
end
$$;

-- Runs the deferred constraints, as a commit would, and lists the events of the rehearsed delivery.
create function mesh.finish_rehearsal(ticket jsonb) returns json language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    flow constant uuid := ticket ->> 'flow';
begin
    set constraints all immediate;
    return (
        select coalesce(json_agg(json_build_object(
                   'event_id', id, 'event_type', event_type, 'key', partition_key, 'body', convert_from(payload, 'UTF8'),
                   'due_at', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')) order by due_at is not null, place), '[]')
        from (select o.event_id, o.event_type, o.partition_key, o.payload, null::timestamptz, o.seq from mesh.published_by(ticket) o
              union all
              select v.id, v.event_type, s.partition_key, v.payload, s.due_at, s.id
              from mesh.scheduled s, unnest(s.event_ids, s.event_types, s.payloads) as v (id, event_type, payload)
              where (s.partition_key = flow::text or s.flow_id = flow and s.flow_id::text <> s.partition_key)
                and s.cause_id = (ticket ->> 'id')::uuid and s.emitter = concat(ticket ->> 'service', '/', ticket ->> 'emitter')
             ) as _ (id, event_type, partition_key, payload, due_at, place));
end
$$;

create function mesh.apply(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    current    constant text := coalesce(current_setting('mesh.delivery', true), '');
    ticket     constant jsonb := nullif(current, '');
    context    constant text := coalesce(current_setting('mesh.context', true), '');
    is_request constant boolean := ticket ? 'root';
    tickets    constant text[] := case when is_request then array[current]
                                       else string_to_array(current_setting('mesh.deliveries', true), chr(10)) end;
    is_held    boolean;
    own        jsonb;
    place      bigint;
    ordinal    integer;
    checked    text;
    schema     jsonb;
    problem    text;
    lists      json;
    reply      json;
    effect     record;
    staged     record;
    delay      interval;
    newest     mesh.staged;
    versions   mesh.staged[];
    version    mesh.staged;
    events     mesh.staged[];
    setting    text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or the reply has a NUL character or a lone surrogate in a string');
    end if;
    select w.effects, w.reply into lists, reply from json_to_record(work::json) as w (effects json, reply json);
    if (json_typeof(lists) = 'array' and json_array_length(lists) = nullif(cardinality(tickets), 0)) is not true then
        raise exception 'mesh.apply: call it once after mesh.claim_all or mesh.claim_request, in the same transaction, with one list '
                        'of `effects` for each delivery' using errcode = 'object_not_in_prerequisite_state';
    end if;

    for effect in
        select l.place, e.* from json_array_elements(lists) with ordinality as l (list, place),
             json_to_recordset(l.list) as e ("do" text, type text, revision integer, key text, data json, older json, context jsonb,
                                             delay_ms numeric, due_at timestamptz, event text)
    loop
        -- Only in a batch can no trigger publish, so that the events can be counted here. A request's ticket gains its first event.
        if cardinality(tickets) = 1 then
            own := current_setting('mesh.delivery');
        elsif place is distinct from effect.place then
            place := effect.place;
            own := tickets[place];
            ordinal := 0;
        end if;
        if own = 'false' then
            perform mesh.refuse('a delivery that mesh.claim_all has not claimed can have no effects');
        elsif effect."do" = 'cancel' then
            perform mesh.cancel_scheduled(effect.event, effect.key);
            continue;
        elsif (effect."do" = 'publish' and num_nonnulls(effect.delay_ms, effect.due_at) = 0
               or effect."do" = 'schedule' and num_nonnulls(effect.delay_ms, effect.due_at) = 1
                  and coalesce(effect.delay_ms between 0 and 3e13, effect.due_at between '0001-01-01Z' and '9999-12-31Z')) is not true then
            perform mesh.refuse('an effect is `publish`, `cancel`, or `schedule` with a `delay_ms` from 0 or a `due_at`');
        end if;
        if effect.context is not null then
            perform mesh.set_context(c.key, c.value) from jsonb_each_text(effect.context) c;
        end if;
        delay := make_interval(secs => effect.delay_ms / 1000);
        staged := mesh.stage_under(own, ordinal, effect.type, effect.key, effect.data, null, 'sql', coalesce(effect.revision, 1),
                                   effect.due_at, delay);
        if ordinal is not null then
            ordinal := ordinal + 1;
            if checked is distinct from effect.type then
                checked := effect.type;
                select e.schema into schema from mesh.declaration d, mesh.declared_event e
                where e.event_type = checked and (d.paused_until is null or d.paused_until < now());
            end if;
            problem := mesh.schema_problem(effect.data::jsonb, schema, 'body');
            if problem is not null then
                perform mesh.refuse('the schema of ' || checked || ' refuses this body: ' || problem);
            end if;
        end if;
        if effect.context is not null then
            setting := set_config('mesh.context', context, true);
        end if;
        newest := row(staged.id, effect.type, effect.key, staged.bucket, staged.headers, effect.data::text);
        versions := array[newest];
        if effect.older is not null then
            versions := array(select mesh.older_version(own, newest, older) from json_array_elements(effect.older) as older) || versions;
        end if;
        if effect."do" = 'schedule' then
            -- When a lost delivery is repeated, a delay counts from its original time.
            perform mesh.schedule_staged(
                versions, coalesce(effect.due_at, coalesce((ticket #>> '{redo,time}')::timestamptz, clock_timestamp()) + delay),
                staged.flow, staged.caused_by, staged.emitter);
            continue;
        end if;
        if is_held is null then
            is_held := exists (select from mesh.held_event);
        end if;
        foreach version in array versions loop
            if not is_held or not mesh.settle_held(version) then
                events := array_append(events, version);
            end if;
        end loop;
    end loop;
    if events is not null then
        perform mesh.insert_staged(events);
    end if;

    if ticket ? 'outer' then
        setting := set_config('mesh.delivery', ticket ->> 'outer', true);
        if ticket ->> 'outer' <> '' then
            return '{"commit":true}';
        end if;
    elsif is_request then
        -- A trigger may have published the first event.
        perform mesh.finish_request(ticket, reply, coalesce((ticket ->> 'id')::uuid, (events[1]).id));
    else
        setting := set_config('mesh.deliveries', '', true);
        if ticket ? 'redo' then
            perform mesh.finish_redo(ticket);
        elsif ticket ? 'rehearsal' then
            return json_build_object('commit', false, 'answer', json_build_object('events', mesh.finish_rehearsal(ticket)));
        end if;
    end if;
    if 'false' <> any (tickets) then
        execute 'close mesh_awaits_apply';
    end if;
    return '{"commit":true}';
end
$$;
comment on function mesh.apply is 'Publishes, schedules and cancels for the claimed deliveries or request, and stores the reply';

create function mesh.read_saga(saga text, key text) returns text language sql stable
as $$
    select coalesce((select pg_catalog.json_build_object('state', s.state, 'version', s.version)::pg_catalog.text from mesh.saga_state s
                     where s.saga = read_saga.saga and s.key = read_saga.key and s.state is not null), 'null')
$$;
comment on function mesh.read_saga is 'The stored state of a saga and its version, without a lock';
