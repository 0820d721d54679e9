-- `cargo xtask routines` has generated this migration from migrations/routines.

create or replace function mesh.store_rows(event_id uuid, handler text, finding jsonb, published text) returns void language plpgsql as $$
declare
    by_table constant jsonb := case when published is null then finding -> 'by_table' else mesh.add_writes(finding, published) end;
    password constant text := E'("[^"\\\\]*(?:password|passwd|passphrase|pwd)(?:.?hash|.?digest)?": )"(?:[^"\\\\]|\\\\.)*"';
begin
    -- The handler may have switched to a role of its own.
    if by_table <> '{}' and has_table_privilege('mesh.found_rows', 'update') then
        insert into mesh.found_rows as stored (event_id, handler, tables, snapshot_start, snapshot_end, started_at)
        values (event_id, handler, regexp_replace(by_table::text, password, E'\\1"redacted"', 'gi'), (finding ->> 'snapshot')::pg_snapshot,
                case when published is not null then pg_current_snapshot() end, (finding ->> 'at')::timestamptz)
        on conflict on constraint found_rows_pkey do update
        set tables = excluded.tables, transaction_id = excluded.transaction_id, snapshot_start = excluded.snapshot_start,
            snapshot_end = excluded.snapshot_end, started_at = excluded.started_at, recorded_at = excluded.recorded_at
        where stored.snapshot_end is null;
    end if;
end
$$;

create or replace function mesh.claim_redo(delivery text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket   constant jsonb := delivery;
    root     constant uuid := ticket ->> 'root';
    first    constant uuid := ticket #>> '{redo,events,0,id}';
    -- The stream has only digests of the `Idempotency-Key` and of the request, which `mesh.claim_scoped_key` looks for too.
    restored constant text := 'restored ' || split_part(ticket ->> 'digest', '.', 1);
    setting  text;
begin
    if root is null or first is null then
        raise exception 'mesh.claim_redo: pass the attribute `delivery` of the sidecar''s request' using errcode = 'invalid_parameter_value';
    end if;
    -- A request has no row in the inbox. Its events show that it is done, once a concurrent redo has ended.
    perform pg_advisory_xact_lock(hashtextextended('mesh/redo/' || root, 0));
    if (ticket ->> 'server')::numeric <> (select extract(epoch from pg_postmaster_start_time()))
       or exists (select from mesh.outbox where event_id = first union all select from mesh.outbox_sent where event_id = first) then
        return 'null';
    end if;
    delete from mesh.idempotency i
    where i.operation = ticket ->> 'subscriber' and i.key = restored and i.scope in ('', split_part(ticket ->> 'digest', '.', 3));
    perform mesh.await_apply();
    setting := set_config('mesh.request', jsonb_build_object(
        'key', restored, 'fingerprint', encode(convert_to(split_part(ticket ->> 'digest', '.', 2), 'UTF8'), 'hex'))::text, true);
    setting := set_config('mesh.delivery', delivery, true);
    return '{"seed":"' || mesh.seed_of(ticket) || '"}';
end
$$;
comment on function mesh.claim_redo is
    'Begins the redo of a lost request, in the transaction of the caller, or returns null if it is done';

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
        'service', service, 'subscriber', sent.operation, 'emitter', sent.operation,
        'root', coalesce(mesh.parse_uuid(sent.rerun), mesh.uuid_v7()), 'digest', digest, 'inherited', inherited,
        'traceparent', case when length(sent.traceparent) = 55 and sent.traceparent ~ '^00-[0-9a-f]+-[0-9a-f]+-[0-9a-f][0-9a-f]$'
                            then sent.traceparent end,
        'key', key, 'fingerprint', encode(fingerprint, 'hex'), 'record', recorded));
end
$$;
comment on function mesh.admit_request is
    'Claims the key of a request and returns its ticket, or else the answer that it gets without running';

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
    end if;
end
$$;
grant execute on routine mesh.claim_scoped_key(text,text,bytea,text,text) to public;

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
grant execute on routine mesh.stored_answer(mesh.idempotency,bytea,text,text) to public;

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

create or replace function mesh.claim_key(operation text, header text, fingerprint bytea, out key text, out digest text, out answer text)
language sql set search_path = pg_catalog, pg_temp as $$
    select * from mesh.claim_scoped_key(operation, header, fingerprint, null, null)
$$;
comment on function mesh.claim_key is 'Unused, except by a request that is running during the upgrade from 0.5.0';
