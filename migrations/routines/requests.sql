-- Begins and ends the HTTP requests and named publishers of a library, with their reply and their record for replays. The setting
-- `mesh.request` of the transaction holds what `mesh.apply` stores of a request.

create or replace function mesh.claim_request(request text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    service    constant text := (select name from mesh.service);
    -- A publisher may run inside a handler, whose ticket `mesh.apply` then puts back.
    enclosing  constant text := coalesce(current_setting('mesh.delivery', true), '');
    unverified constant text := 'the database was restarted or replaced, and has not been compared with the stream yet';
    sent       mesh.sent_request;
    admitted   record;
    ticket     jsonb;
    setting    text;
begin
    if mesh.has_bad_escape(request) then
        return mesh.problem(400, 'bad-request', 'the request has a NUL character or a lone surrogate');
    end if;
    sent := json_populate_record(null::mesh.sent_request, request::json);
    if service is null then
        perform mesh.refuse('this database belongs to no service yet: run `meshctl sidecar SERVICE migrate`');
    elsif sent.operation is null or sent.rerun is not null and mesh.parse_uuid(sent.rerun) is null then
        raise exception 'mesh.claim_request: pass a JSON object with `operation`, and `rerun` only as the sidecar has posted it'
            using errcode = 'invalid_parameter_value';
    elsif mesh.awaits_recovery() then
        if sent.route is null then
            raise exception 'mesh.claim_request: %', unverified using errcode = 'cannot_connect_now';
        end if;
        return mesh.problem(503, 'unavailable', unverified);
    end if;

    admitted := mesh.admit_request(service, sent);
    if admitted.answer is not null then
        return admitted.answer;
    end if;
    if sent.route is not null or enclosing = '' then
        setting := mesh.await_apply();
    end if;
    -- The ticket is parsed for each event, so it leaves out what only `mesh.finish_request` needs.
    ticket := admitted.ticket - array['key', 'fingerprint', 'keeps_reply', 'record'];
    if sent.route is null then
        ticket := ticket || jsonb_build_object('outer', enclosing);
    else
        setting := set_config('mesh.request', admitted.ticket::text, true);
    end if;
    setting := set_config('mesh.delivery', ticket::text, true);
    return '{"seed":"' || mesh.seed_of(ticket) || '"}';
end
$$;
comment on function mesh.claim_request is 'Begins a request, in the transaction of the caller, or returns the reply that it gets';

-- It only has to notice a request that is invalid or unusual. That one runs alone, and `mesh.claim_request` says what is wrong.
create or replace function mesh.claim_requests(requests text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    service constant text := (select name from mesh.service);
    sent    mesh.sent_request;
    ticket  jsonb;
    keys    text[] := '{}';
    lines   text[] := '{}';
    seeds   text[] := '{}';
    setting text;
begin
    if service is null or mesh.has_bad_escape(requests) or mesh.awaits_recovery() then
        return array_to_json(array_fill(null::text, array[json_array_length(requests::json)]));
    end if;

    for sent in select * from json_populate_recordset(null::mesh.sent_request, requests::json) loop
        ticket := case when sent.operation is not null and sent.route is not null and sent.rerun is null
                       then (mesh.admit_request(service, sent)).ticket end;
        -- The lock on a key does not keep out a second request of the same transaction.
        if ticket is null or ticket ->> 'key' = any (keys) then
            lines := array_append(lines, 'false');
            seeds := array_append(seeds, 'null');
        else
            keys := array_append(keys, ticket ->> 'key');
            lines := array_append(lines, ticket::text);
            seeds := array_append(seeds, '{"seed":"' || mesh.seed_of(ticket) || '"}');
        end if;
    end loop;

    if 'false' <> any (lines) then
        perform mesh.await_apply();
    end if;
    setting := set_config('mesh.deliveries', array_to_string(lines, chr(10)), true);
    setting := set_config('mesh.delivery', '"batch"', true);
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', '30s', true);
    end if;
    return '[' || array_to_string(seeds, ',') || ']';
end
$$;
comment on function mesh.claim_requests is 'Begins the requests of a batch, except those that have to run alone';

-- Gives a build its digest as `with_digest` in the crate `replay` does. Text that is neither is left out, as it would fail every request.
create or replace function mesh.build_suffix(build text, digest text) returns text language plpgsql immutable as $$
begin
    if (length(build) <= 128 and build collate "C" ~ '^[A-Za-z0-9._+-]+$') is not true then
        build := '0';
    end if;
    if length(digest) = 12 and digest collate "C" ~ '^[0-9a-fA-F]+$' and build collate "C" !~ 'src[.][0-9a-fA-F]{12}$' then
        build := left(build, 111) || '+src.' || digest;
    end if;
    return '@' || build;
end
$$;
comment on function mesh.build_suffix is 'The part of an emitter that names the build of a library, from its variables';

-- Every request passes through it, alone and in a batch.
create or replace function mesh.admit_request(service text, sent mesh.sent_request, out ticket jsonb, out answer text) language plpgsql as $$
declare
    malformed       constant text := 'must be 1 to 255 visible ASCII characters';
    inherited       jsonb;
    problem         text;
    request         jsonb;
    fingerprint     bytea;
    old_fingerprint bytea;
    old_caller      text;
    claim           record;
    key             text;
    digest          text;
    keeps_reply     boolean;
    path            json;
    recorded        text;
begin
    if sent.context <> '{}' then
        select jsonb_object_agg('ce-ctx' || name, value),
               case when not bool_and(length(name) <= 17 and name collate "C" ~ '^[a-z0-9]+$' and mesh.is_header_token(value))
                        then 'a context value must be 1 to 128 visible ASCII characters without % and ", and its name 1 to 17 '
                             'lower-case letters and digits'
                    when count(*) > 8 or sum(length(name) + length(value)) > 512
                        then 'the context may have at most 8 values, and 512 bytes of names and values' end
        into inherited, problem from jsonb_each_text(sent.context) as _ (name, value);
        if problem is not null and sent.route is null then
            perform mesh.refuse(problem);
        elsif problem is not null then
            answer := mesh.problem(400, 'bad-request', problem);
            return;
        end if;
    end if;

    if sent.idempotency_key is not null and sent.rerun is null then
        key := mesh.parse_idempotency_key(sent.idempotency_key);
        if key is null then
            answer := mesh.problem(400, 'bad-request', 'Idempotency-Key ' || malformed, 'Idempotency-Key', malformed);
            return;
        end if;
        -- `jsonb` sorts the fields, so neither their order nor the spacing counts.
        request := jsonb_build_array(split_part(sent.route, ' ', 1), sent.operation, nullif(sent.path, '{}'), sent.body::jsonb);
        old_fingerprint := sha256(convert_to((request || jsonb_build_array(inherited))::text, 'UTF8'));
        old_caller := jsonb_build_array(inherited, sent.user_id);
        -- Only a library of 0.6.0 sends `credentials`.
        if sent.credentials is null then
            claim := mesh.claim_idempotency_key(sent.operation, key, sent.user_id, sha256(convert_to(request::text, 'UTF8')),
                                                old_caller, array[old_fingerprint]);
            answer := case when claim.outcome <> 'fresh' then mesh.answer_used_key(claim.outcome, claim.stored) end;
            digest := claim.digest;
            keeps_reply := claim.keeps_reply;
            key := 'restored ' || split_part(digest, '.', 1);
            fingerprint := convert_to(split_part(digest, '.', 2), 'UTF8');
        else
            select c.digest, c.answer into digest, answer
            from mesh.claim_scoped_key(sent.operation, key, old_fingerprint, old_caller, sent.credentials) c;
            fingerprint := old_fingerprint;
        end if;
        if answer is not null then
            return;
        end if;
    end if;

    if sent.recorded and sent.route is not null and sent.rerun is null then
        -- The form of the runtime's `Record`. A path's parameters are text.
        if sent.path <> '{}' then
            path := (select json_object_agg(name, value) from jsonb_each_text(sent.path) as _ (name, value) where value is not null);
        end if;
        recorded := '{' || concat_ws(',', '"mesh.route":' || to_json(sent.route), '"mesh.path":' || path, '"mesh.body":' || sent.body) || '}';
    end if;
    ticket := jsonb_strip_nulls(jsonb_build_object(
        'service', service, 'subscriber', sent.operation, 'emitter', sent.operation || mesh.build_suffix(sent.build, sent.source_digest),
        'root', coalesce(mesh.parse_uuid(sent.rerun), mesh.uuid_v7()), 'digest', digest, 'inherited', inherited,
        'traceparent', case when length(sent.traceparent) = 55 and sent.traceparent ~ '^00-[0-9a-f]+-[0-9a-f]+-[0-9a-f][0-9a-f]$'
                            then sent.traceparent end,
        'key', key, 'fingerprint', encode(fingerprint, 'hex'), 'keeps_reply', keeps_reply, 'record', recorded));
end
$$;
comment on function mesh.admit_request is
    'Claims the key of a request and returns its ticket, or else the answer that it gets without running';

-- The result of `mesh.claim_request` for a request that is turned down. `field` and `fault` name an invalid header.
create or replace function mesh.problem(status integer, kind text, detail text, field text default null, fault text default null)
returns text language sql stable
return json_strip_nulls(json_build_object('replayed', false, 'reply', json_build_object(
    'status', status, 'retry_after', case when status = 503 or kind = 'request-in-progress' then 1 end,
    'body', json_build_object(
        'type', 'urn:mesh:problem:' || kind,
        'title', case status when 400 then 'Bad Request' when 409 then 'Conflict' when 422 then 'Unprocessable Entity'
                             else 'Service Unavailable' end,
        'status', status, 'detail', detail,
        'errors', case when field is not null then json_build_array(json_build_object('field', field, 'detail', fault)) end))))::text;

create or replace function mesh.continue_flow(key text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket  constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    flow    constant uuid := nullif(mesh.flow_id(key), '00000000-0000-0000-0000-000000000000');
    setting text;
begin
    if (ticket ? 'root') is not true then
        perform mesh.refuse('only a request can continue another flow: a delivery is in the flow of its event');
    elsif flow is null or key = '' then
        perform mesh.refuse(format('%L is not the key of a flow', key));
    end if;
    setting := set_config('mesh.delivery', (ticket || jsonb_build_object('flow', flow, 'continues', key))::text, true);
    return 'null';
end
$$;
comment on function mesh.continue_flow is 'Puts the events of the claimed request into the flow that began with this key, or has this id';

-- Stores a request's reply under its key, and its record under its first event. Beside a reply that is `encrypted` stands the status 410,
-- which a repeat gets once `erase` has removed it. A redone request commits only if it has published what the stream holds.
create or replace function mesh.finish_request(ticket jsonb, reply json, first_event uuid) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    request constant jsonb := current_setting('mesh.request');
    body    constant text := reply -> 'body';
    status  constant text := reply ->> 'status';
    missing jsonb;
begin
    if (status ~ '^[2-5][0-9][0-9]$') is not true then
        raise exception 'mesh.apply: a request needs a `reply` with a `status`' using errcode = 'invalid_parameter_value';
    end if;
    if ticket ? 'redo' then
        select e into missing from jsonb_array_elements(ticket #> '{redo,events}') as e
        where not exists (select from mesh.outbox o
                          where (o.event_id::text, o.event_type, o.partition_key) = (e ->> 'id', e ->> 'type', e ->> 'key')
                            and convert_from(o.payload, 'UTF8')::jsonb = (e ->> 'body')::jsonb)
        limit 1;
        if found then
            perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                       missing ->> 'type', missing ->> 'id'));
        end if;
    end if;
    if request ->> 'record' is not null and first_event is not null then
        insert into mesh.request (event_id, request) values (first_event, request ->> 'record') on conflict do nothing;
    elsif request ->> 'record' is not null and ticket ? 'flow' then
        perform mesh.record_silent_request(ticket, (ticket ->> 'flow')::uuid, request ->> 'record');
    end if;
    if request ->> 'key' is not null then
        insert into mesh.idempotency (operation, key, scope, credentials, fingerprint, root_id, status, headers, body, encrypted_reply)
        values (ticket ->> 'subscriber', request ->> 'key',
                coalesce(split_part(ticket ->> 'digest', '.', 3), ''), split_part(ticket ->> 'digest', '.', 4),
                decode(request ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
                case when reply ->> 'encrypted' is null then status::smallint else 410 end,
                mesh.reply_headers(reply ->> 'location', reply ->> 'awaiting', body),
                convert_to(coalesce(body, ''), 'UTF8'),
                case when request -> 'keeps_reply' = 'true' then decode(reply ->> 'encrypted', 'base64') end);
    end if;
end
$$;

-- Records the requests under their first events, and stores their replies. It relies on the settings of `mesh.apply_batch`.
create or replace function mesh.finish_requests(tickets jsonb[], members json[], effects mesh.effect[]) returns void language plpgsql as $$
begin
    insert into mesh.request (event_id, request)
    select distinct on (e.place) (e.versions[1]).id, tickets[e.place] ->> 'record'
    from unnest(effects) with ordinality e where e.action = 'publish' and tickets[e.place] ? 'record'
    order by e.place, e.ordinality
    on conflict do nothing;

    perform mesh.record_silent_request(ticket || jsonb_build_object('continues', member -> 'flow'), mesh.flow_id(member ->> 'flow'),
                                       ticket ->> 'record')
    from unnest(tickets, members) with ordinality as m (ticket, member, place)
    where case when ticket ? 'record' and m.place not in (select e.place from unnest(effects) e where e.action = 'publish')
               then member ->> 'flow' is not null end;

    insert into mesh.idempotency (operation, key, scope, credentials, fingerprint, root_id, status, headers, body, encrypted_reply)
    select ticket ->> 'subscriber', ticket ->> 'key', split_part(ticket ->> 'digest', '.', 3), split_part(ticket ->> 'digest', '.', 4),
           decode(ticket ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
           -- The column refuses the null that a bad status becomes.
           case when head.status ~ '^[2-5][0-9][0-9]$' then case when head.encrypted is null then head.status::smallint else 410 end end,
           mesh.reply_headers(head.location, head.awaiting, reply.body), convert_to(coalesce(reply.body, ''), 'UTF8'),
           case when ticket -> 'keeps_reply' = 'true' then decode(head.encrypted, 'base64') end
    from unnest(tickets, members) as _ (ticket, member),
         json_to_record(member -> 'reply') as head (status text, location text, awaiting text, encrypted text),
         cast(member #> '{reply,body}' as text) as reply (body)
    where ticket ? 'key' and member is not null;
end
$$;

-- The headers of a reply, in the form in which the runtime stores them in `mesh.idempotency`.
create or replace function mesh.reply_headers(location text, awaited_key text, body text) returns text language sql stable
return coalesce(array_to_json(
    case when location is not null then array[['location', location]] end
    || case when awaited_key is not null then array[['mesh-awaited-key', awaited_key]] end
    || case when body is not null then array[['content-type', 'application/json']] end)::text, '[]');

-- `event_type` is the oldest version of the first event that `mesh.apply` will publish, unless a trigger has published one already.
-- Inside a handler nothing is stored, because a replay runs that handler.
create or replace function mesh.record_request(record text, event_type text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    ticket constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    root   constant uuid := ticket ->> 'root';
    major  constant smallint := substring(event_type from '[0-9]+$');
begin
    if ticket ->> 'outer' = '' and not mesh.has_bad_escape(record) then
        insert into mesh.request (event_id, request)
        values (coalesce((ticket ->> 'id')::uuid, mesh.version_id(root, major)), record)
        on conflict do nothing;
    end if;
    return 'null';
end
$$;
comment on function mesh.record_request is 'Stores the HTTP request of the claimed publisher under its first event, for a replay';

-- Records a request that has published nothing. `record` is a JSON object. It gains what the first event would have told, as text, so
-- that its body stays as it was written.
create or replace function mesh.record_silent_request(ticket jsonb, flow uuid, record text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    added constant text := jsonb_build_object(
        'mesh.operation', ticket -> 'subscriber', 'mesh.context', coalesce(ticket -> 'inherited', '{}'));
begin
    insert into mesh.request (event_id, flow_id, request, recorded_at)
    values ((ticket ->> 'root')::uuid, coalesce(mesh.continued_flow(ticket ->> 'continues', null), flow),
            left(record, -1) || ',' || substr(added, 2), clock_timestamp())
    on conflict do nothing;
end
$$;
