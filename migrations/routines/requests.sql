-- Begins and ends the HTTP requests and named publishers of a library, with their `Idempotency-Key` and their record for replays. The
-- setting `mesh.request` of the transaction holds what `mesh.apply` stores of a request.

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
    ticket := admitted.ticket - array['key', 'fingerprint', 'record'];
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
    inherited   jsonb;
    problem     text;
    fingerprint bytea;
    caller      text;
    claim       record;
    key         text;
    digest      text;
    path        json;
    recorded    text;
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
        -- `jsonb` sorts the fields, so neither their order nor the spacing counts.
        fingerprint := sha256(convert_to(jsonb_build_array(
            split_part(sent.route, ' ', 1), sent.operation, nullif(sent.path, '{}'), sent.body::jsonb, inherited)::text, 'UTF8'));
        -- An older library sends no `credentials`, and names no user although it may have one.
        caller := case when sent.credentials is not null then jsonb_build_array(inherited, sent.user_id)::text end;
        claim := mesh.claim_scoped_key(sent.operation, sent.idempotency_key, fingerprint, caller, sent.credentials);
        if claim.answer is not null then
            answer := claim.answer;
            return;
        end if;
        key := claim.key;
        digest := claim.digest;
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
        'key', key, 'fingerprint', encode(fingerprint, 'hex'), 'record', recorded));
end
$$;
comment on function mesh.admit_request is
    'Claims the key of a request and returns its ticket, or else the answer that it gets without running';

-- Takes an `Idempotency-Key` as the runtime does. `answer` is null if the key is new; it is then locked until the transaction ends.
-- `caller` is any text that tells callers apart. Without one, the key is that of all callers, as it is for an older build.
create or replace function mesh.claim_scoped_key(
    operation text, header text, fingerprint bytea, caller text, credentials text, out key text, out digest text, out answer text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
declare
    malformed constant text := 'must be 1 to 255 visible ASCII characters';
    lock      text;
    scope     text;
    restored  text;
    is_locked boolean;
    stored    mesh.idempotency;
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
    scope := mesh.digest(convert_to(lock || chr(31) || caller, 'UTF8'));
    digest := concat_ws('.', mesh.digest(convert_to(lock, 'UTF8')), mesh.digest(convert_to(lock, 'UTF8') || fingerprint), scope, credentials);
    -- The shared lock keeps out an older build, which locks the key for all callers.
    is_locked := case when scope is null then pg_try_advisory_xact_lock(hashtextextended(lock, 0))
                      else pg_try_advisory_xact_lock_shared(hashtextextended(lock, 0))
                           and pg_try_advisory_xact_lock(hashtextextended(scope, 0)) end;
    if not is_locked then
        answer := mesh.problem(409, 'request-in-progress',
                               'a request with this Idempotency-Key is still running; its reply can be had by repeating it');
        return;
    end if;
    -- Recovery stores the key of a lost request under its digest. With `in`, a plan from an empty table might read all keys.
    restored := 'restored ' || split_part(digest, '.', 1);
    if scope is null then
        select i.* into stored
        from (values (key), (restored)) as wanted (spelling),
             lateral (select * from mesh.idempotency i where i.operation = operation and i.key = wanted.spelling offset 0) as i;
    else
        select i.* into stored
        from (values (key, scope), (key, ''), (restored, scope), (restored, '')) as wanted (spelling, owner),
             lateral (select * from mesh.idempotency i
                      where i.operation = operation and i.key = wanted.spelling and i.scope = wanted.owner offset 0) as i;
    end if;
    if found then
        answer := mesh.stored_answer(stored, fingerprint, digest, credentials);
    elsif mesh.has_one_snapshot() then
        perform mesh.confirm_new_key(operation, key, scope);
    end if;
end
$$;

-- Fails with a serialization failure if a key was stored between the transaction's snapshot and its lock on the key. The next run then
-- gets the stored reply. See `mesh.has_one_snapshot`.
create or replace function mesh.confirm_new_key(operation text, key text, scope text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
begin
    insert into mesh.idempotency (operation, key, scope, fingerprint, root_id, status, headers, body)
    select operation, key, owner, '', gen_random_uuid(), 200, '[]', '' from unnest(array['', coalesce(scope, '')]) as owner
    on conflict do nothing;
    raise no_data_found;
exception when no_data_found then
    -- The error has taken the rows back, so that no other caller of the key waits for them.
    return;
end
$$;

-- The answer to a request whose key is stored: the stored reply if it is the same request, and otherwise a refusal.
create or replace function mesh.stored_answer(stored mesh.idempotency, fingerprint bytea, digest text, credentials text) returns text
language plpgsql stable as $$
declare
    reused  constant text := 'was used for a request with another path, body or credentials';
    refusal jsonb;
    headers jsonb;
begin
    if stored.fingerprint not in (fingerprint, convert_to(split_part(digest, '.', 2), 'UTF8'))
       or stored.scope <> '' and stored.credentials <> credentials then
        refusal := mesh.problem(422, 'idempotency-key-reused', 'this Idempotency-Key ' || reused, 'Idempotency-Key', reused);
        -- An older build took its fingerprint with the secrets in it, which a library sends only when it is told so.
        return refusal || case when stored.scope = '' then jsonb '{"unscoped": true}' else '{}' end;
    end if;
    select jsonb_object_agg(pair ->> 0, pair -> 1) into headers from jsonb_array_elements(stored.headers::jsonb) as pair;
    return '{"replayed":true,"reply":{' || concat_ws(',',
        '"status":' || stored.status, '"location":' || (headers -> 'location')::text,
        '"awaiting":' || (headers -> 'mesh-awaited-key')::text, '"body":' || nullif(convert_from(stored.body, 'UTF8'), '')) || '}}';
end
$$;

-- One part of the header `ce-requestdigest`.
create or replace function mesh.digest(bytes bytea) returns text language sql immutable strict
return translate(encode(substr(sha256(bytes), 1, 16), 'base64'), '+/=', '-_');

-- The result of `mesh.claim_request` for a request that is turned down. `field` and `fault` name an invalid header.
create or replace function mesh.problem(status integer, kind text, detail text, field text default null, fault text default null)
returns text language sql stable
return json_strip_nulls(json_build_object('replayed', false, 'reply', json_build_object(
    'status', status, 'retry_after', case when status in (409, 503) then 1 end,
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

-- Stores a request's reply under its key, and its record under its first event. A redone request commits only if it has published what
-- the stream holds.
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
        insert into mesh.idempotency (operation, key, scope, credentials, fingerprint, root_id, status, headers, body)
        values (ticket ->> 'subscriber', request ->> 'key',
                coalesce(split_part(ticket ->> 'digest', '.', 3), ''), split_part(ticket ->> 'digest', '.', 4),
                decode(request ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
                status::smallint, mesh.reply_headers(reply ->> 'location', reply ->> 'awaiting', body),
                convert_to(coalesce(body, ''), 'UTF8'));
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

    insert into mesh.idempotency (operation, key, scope, credentials, fingerprint, root_id, status, headers, body)
    select ticket ->> 'subscriber', ticket ->> 'key', split_part(ticket ->> 'digest', '.', 3), split_part(ticket ->> 'digest', '.', 4),
           decode(ticket ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
           -- The column refuses the null that a bad status becomes.
           case when head.status ~ '^[2-5][0-9][0-9]$' then head.status::smallint end,
           mesh.reply_headers(head.location, head.awaiting, reply.body), convert_to(coalesce(reply.body, ''), 'UTF8')
    from unnest(tickets, members) as _ (ticket, member),
         json_to_record(member -> 'reply') as head (status text, location text, awaiting text),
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

create or replace function mesh.claim_key(operation text, header text, fingerprint bytea, out key text, out digest text, out answer text)
language sql set search_path = pg_catalog, pg_temp as $$
    select * from mesh.claim_scoped_key(operation, header, fingerprint, null, null)
$$;
comment on function mesh.claim_key is 'Unused, except by a request that is running during the upgrade from 0.5.0';
