-- `mesh.admit_request` claims every request, alone and in a batch. Claims, lookups and the locks of sagas start fewer and smaller
-- queries, because for one row the start is most of the cost. A function without settings relies on its caller's.

create or replace function mesh.claim_all(deliveries text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    list       constant jsonb := case when starts_with(ltrim(deliveries), '[') then deliveries::jsonb else '[]' end;
    size       constant integer := jsonb_array_length(list);
    server     constant numeric := extract(epoch from pg_postmaster_start_time());
    lines      text[];
    ticket     jsonb;
    tickets    jsonb[];
    first      jsonb;
    name       text;
    is_valid   boolean;
    is_stale   boolean;
    is_blocked boolean;
    claimed    uuid[];
    id         uuid;
    seeds      text[];
    setting    text;
begin
    for place in 1 .. size loop
        lines[place] := list ->> (place - 1);
        ticket := case when starts_with(lines[place], '{') then lines[place]::jsonb end;
        tickets[place] := ticket;
        name := coalesce(name, ticket ->> 'subscriber');
        is_valid := ticket ->> 'subscriber' = name and ticket ? 'occurrence' and (size = 1 or not ticket ?| '{letter,reset,redo}');
        exit when is_valid is not true;
        is_stale := is_stale or (ticket ->> 'server')::numeric <> server;
    end loop;
    if is_valid is not true then
        raise exception 'mesh.claim_all: pass a JSON list of the attributes `delivery` of one request of the sidecar'
            using errcode = 'invalid_parameter_value';
    end if;
    first := tickets[1];
    -- The sidecar has posted such a delivery without asking the database, so the claim makes the sidecar's checks.
    if first ? 'incarnation' then
        is_stale := is_stale or first ->> 'incarnation' is distinct from mesh.incarnation();
        is_blocked := exists (select from mesh.blocked(name, first ->> 'key', (first ->> 'occurrence')::uuid))
                      or exists (select from mesh.subscriber s where s.name = first ->> 'subscriber' and s.paused_at is not null);
    end if;

    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    if is_stale or is_blocked then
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
    for place in 1 .. size loop
        ticket := tickets[place];
        id := ticket ->> 'occurrence';
        if id = any (claimed) then
            claimed := array_remove(claimed, id);
            seeds[place] := '{"seed":"' || mesh.seed_of(ticket) || '"}';
            if (ticket ->> 'attempt')::bigint > 1 then
                delete from mesh.delivery_attempt where event_id = id and subscriber = name;
            end if;
        else
            seeds[place] := 'null';
            lines[place] := 'false';
        end if;
    end loop;
    setting := set_config('mesh.deliveries', array_to_string(lines, chr(10)), true);
    setting := set_config('mesh.delivery', case when size = 1 then lines[1] else '"batch"' end, true);
    -- A program that hangs would otherwise hold the claims, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', first ->> 'timeout_ms', true);
    end if;
    return '[' || array_to_string(seeds, ',') || ']';
end
$$;

-- Every request asks these two. Before PostgreSQL 18, only PL/pgSQL keeps their plans.
create or replace function mesh.incarnation() returns text language plpgsql stable as $$
begin
    return concat_ws('/', extract(epoch from greatest(pg_postmaster_start_time(), (select stats_reset from pg_stat_archiver))),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'));
end
$$;

create or replace function mesh.awaits_recovery() returns boolean language plpgsql as $$
declare
    history record;
begin
    select lineage, noticed_at is not null and recovered_at is null as is_recovering into history
    from mesh.history where checkpoint is not null and (incarnation = mesh.incarnation()) is not true;
    if not found then
        return false;
    end if;
    return history.is_recovering or (history.lineage = mesh.lineage()) is not true
           or pg_catalog.clock_timestamp() < pg_catalog.pg_postmaster_start_time() + interval '10 seconds';
end
$$;

create or replace function mesh.claim_key(operation text, header text, fingerprint bytea, out key text, out digest text, out answer text)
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
    -- Recovery stores the key of a lost request under its digest. With `in`, a plan from an empty table might read all keys.
    select i.* into stored
    from (values (key), ('restored ' || split_part(digest, '.', 1))) as wanted (spelling),
         lateral (select * from mesh.idempotency i where i.operation = operation and i.key = wanted.spelling offset 0) as i;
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

-- A request as a library sends it. A named publisher has no `route`.
create type mesh.sent_request as (
    operation text, route text, path jsonb, body json, context jsonb, traceparent text, idempotency_key text, recorded boolean, rerun text
);

create function mesh.admit_request(service text, sent mesh.sent_request, out ticket jsonb, out answer text) language plpgsql as $$
declare
    inherited   jsonb;
    problem     text;
    fingerprint bytea;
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
        claim := mesh.claim_key(sent.operation, sent.idempotency_key, fingerprint);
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
        'service', service, 'subscriber', sent.operation, 'emitter', sent.operation,
        'root', coalesce(mesh.parse_uuid(sent.rerun), mesh.uuid_v7()), 'digest', digest, 'inherited', inherited,
        'traceparent', case when length(sent.traceparent) = 55 and sent.traceparent ~ '^00-[0-9a-f]+-[0-9a-f]+-[0-9a-f][0-9a-f]$'
                            then sent.traceparent end,
        'key', key, 'fingerprint', encode(fingerprint, 'hex'), 'record', recorded));
end
$$;
comment on function mesh.admit_request is 'Claims the key of a request and returns its ticket, or else the answer that it gets without running';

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
        perform mesh.refuse('this database belongs to no service yet: run `meshctl relay SERVICE migrate`');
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
        perform mesh.await_apply();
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

create function mesh.reply_headers(location text, awaited_key text, body text) returns text language sql stable
return coalesce(array_to_json(
    case when location is not null then array[['location', location]] end
    || case when awaited_key is not null then array[['mesh-awaited-key', awaited_key]] end
    || case when body is not null then array[['content-type', 'application/json']] end)::text, '[]');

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
        insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
        values (ticket ->> 'subscriber', request ->> 'key', decode(request ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
                status::smallint, mesh.reply_headers(reply ->> 'location', reply ->> 'awaiting', body),
                convert_to(coalesce(body, ''), 'UTF8'));
    end if;
end
$$;

create or replace function mesh.finish_requests(tickets jsonb[], members json[], effects mesh.effect[]) returns void language plpgsql as $$
begin
    insert into mesh.request (event_id, request)
    select distinct on (e.place) (e.versions[1]).id, tickets[e.place] ->> 'record'
    from unnest(effects) with ordinality e where e.action = 'publish' and tickets[e.place] ? 'record'
    order by e.place, e.ordinality
    on conflict do nothing;

    perform mesh.record_silent_request(ticket, mesh.flow_id(member ->> 'flow'), ticket ->> 'record')
    from unnest(tickets, members) with ordinality as m (ticket, member, place)
    where case when ticket ? 'record' and m.place not in (select e.place from unnest(effects) e where e.action = 'publish')
               then member ->> 'flow' is not null end;

    insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
    select ticket ->> 'subscriber', ticket ->> 'key', decode(ticket ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
           -- The column refuses the null that a bad status becomes.
           case when head.status ~ '^[2-5][0-9][0-9]$' then head.status::smallint end,
           mesh.reply_headers(head.location, head.awaiting, reply.body), convert_to(coalesce(reply.body, ''), 'UTF8')
    from unnest(tickets, members) as _ (ticket, member),
         json_to_record(member -> 'reply') as head (status text, location text, awaiting text),
         cast(member #> '{reply,body}' as text) as reply (body)
    where ticket ? 'key' and member is not null;
end
$$;

create function mesh.delivery_state(event_id uuid, subscriber text, key text)
returns table (is_settled boolean, has_dead_letter boolean) language sql stable as $$
    select (select i.no_effect is distinct from 'dead_letter' from mesh.inbox i
            where i.event_id = delivery_state.event_id and i.subscriber = delivery_state.subscriber),
           exists (select from mesh.blocked(subscriber, key, event_id))
$$;

-- It is volatile, so that a query which has waited for a merge of partitions sees the rows that moved.
create or replace function mesh.look_up(event_ids uuid[], subscribers text[], keys text[])
returns table (is_settled boolean, has_dead_letter boolean, is_rebuilding boolean, server text) language plpgsql volatile
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    rebuilding constant text[] := array(select subscriber from mesh.rebuild where state in ('resetting', 'feeding'));
begin
    server := extract(epoch from pg_postmaster_start_time());
    if cardinality(event_ids) = 1 then
        -- A query that knows the id when it starts opens one partition of the inbox, and not all of them.
        return query
        select state.*, subscribers[1] = any (rebuilding), server from mesh.delivery_state(event_ids[1], subscribers[1], keys[1]) as state;
    else
        return query
        select state.*, delivery.subscriber = any (rebuilding), server
        from unnest(event_ids, subscribers, keys) with ordinality as delivery (event_id, subscriber, key, position),
             mesh.delivery_state(delivery.event_id, delivery.subscriber, delivery.key) as state
        order by delivery.position;
    end if;
end
$$;

-- The planner inlines this into the query of a batch, which a function that returns one value does not allow.
create function mesh.stored_saga_key(saga text, key text) returns setof text language sql stable as $$
    select spelling from unnest(mesh.spellings(key)) with ordinality as _ (spelling, rank)
    where (rank = 1 or spelling <> key)
      and exists (select from mesh.saga_state s where s.saga = stored_saga_key.saga and s.key = spelling offset 0)
    order by rank limit 1
$$;

create or replace function mesh.saga_key(saga text, key text) returns text language plpgsql stable
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
begin
    return coalesce((select * from mesh.stored_saga_key(saga, key)), key);
end
$$;

create or replace function mesh.lock_sagas(tickets jsonb[]) returns json language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    sagas  text[];
    keys   text[];
    locked text[];
    states json[];
    sorted json[] := '{}';
begin
    for place in 1 .. coalesce(cardinality(tickets), 0) loop
        sagas[place] := tickets[place] -> 'step' ->> 'saga';
        keys[place] := tickets[place] -> 'step' ->> 'key';
    end loop;
    -- Two first steps that spell a UUID differently would otherwise create a row each.
    perform pg_advisory_xact_lock(hashtextextended(lock, 0))
    from (select concat_ws('/', 'mesh/saga', saga, lower(key)) from unnest(sagas, keys) as step (saga, key)
          where mesh.is_hyphenated_uuid(key) order by 1) as _ (lock);
    keys := array(select coalesce((select * from mesh.stored_saga_key(saga, key)), key) from unnest(sagas, keys) as step (saga, key));
    with upserted as (
        insert into mesh.saga_state as s (saga, key)
        select saga, key from unnest(sagas, keys) as step (saga, key) where key is not null order by key
        on conflict (saga, key) do update set steps = s.steps
        returning s.key, json_build_object('key', s.key, 'state', s.state, 'version', s.version) as state
    )
    select array_agg(key), array_agg(state) into locked, states from upserted;
    for place in 1 .. cardinality(keys) loop
        sorted[place] := states[array_position(locked, keys[place])];
    end loop;
    return array_to_json(sorted);
end
$$;

create or replace function mesh.lock_saga() returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    -- A library sends this call together with the claim, before it knows the claim's result.
    if current_setting('mesh.delivery', true) = 'false' then
        return 'null';
    end if;
    return mesh.lock_sagas(array[mesh.claimed_step()]) -> 0;
end
$$;

-- A role that was granted the functions one by one keeps working. These act with the caller's own rights.
grant execute on function mesh.admit_request, mesh.reply_headers, mesh.delivery_state, mesh.stored_saga_key to public;
