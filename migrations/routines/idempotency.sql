-- Claims the `Idempotency-Key` of a request, for the runtime and for the libraries.
--
-- A row of `mesh.idempotency` has only a digest of its key, because the key encrypts the reply. Its `scope` is `~` and a digest of the
-- caller's name, or `*` if the caller has no name. A row without a name holds for every caller, since any of them may have sent it. So
-- does a row of 0.6.0 or earlier, whose scope is neither.

-- Takes a key for the transaction. `outcome` is the label of the metric `http_idempotency_total`:
--
-- | outcome       | meaning                                                                                        |
-- |---------------|------------------------------------------------------------------------------------------------|
-- | `fresh`       | The key is unused. Store it under `digest`, with its reply if `keeps_reply`.                   |
-- | `in_progress` | Another transaction holds the key.                                                             |
-- | `mismatch`    | `stored` belongs to another request.                                                           |
-- | `withheld`    | The request is done, but nothing shows that `stored` is this caller's.                         |
-- | `replayed`    | The request is done, and gets the reply in `stored`.                                           |
--
-- `old_caller` and `old_fingerprints` describe the request as 0.6.0 did, to recognise its rows.
create or replace function mesh.claim_idempotency_key(
    operation text, key text, caller text, fingerprint bytea, old_caller text, old_fingerprints bytea[],
    out outcome text, out digest text, out keeps_reply boolean, out stored mesh.idempotency)
language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
#variable_conflict use_variable
declare
    salt       constant text := concat_ws(chr(31), 'mesh/http', operation, key);
    salt_bytes constant bytea := convert_to(salt, 'UTF8');
    key_digest constant text := mesh.digest(salt_bytes);
    request    constant text := mesh.digest(salt_bytes || fingerprint);
    -- Recovery has only the digest too, and has always stored it under this prefix.
    stored_key constant text := 'restored ' || key_digest;
    scope      constant text := coalesce('~' || mesh.digest(convert_to(salt || chr(30) || nullif(caller, ''), 'UTF8')), '*');
    is_random  constant boolean := mesh.is_random_uuid(key);
    old_scope  text;
    is_locked  boolean;
    is_stored  boolean := true;
    is_same    boolean;
    is_own     boolean;
begin
    digest := concat_ws('.', key_digest, request, scope, '');
    keeps_reply := is_random or scope <> '*';
    if scope = '*' then
        -- The second lock is the one that 0.6.0 takes.
        is_locked := pg_try_advisory_xact_lock(hashtextextended(stored_key, 0)) and pg_try_advisory_xact_lock(hashtextextended(salt, 0));
    else
        is_locked := pg_try_advisory_xact_lock_shared(hashtextextended(stored_key, 0))
                     and pg_try_advisory_xact_lock(hashtextextended(scope, 0));
    end if;
    if not is_locked then
        outcome := 'in_progress';
        return;
    end if;

    if mesh.has_one_snapshot() then
        -- In `serializable`, a read conflicts with every insert into the same page of its index. So a fresh key reads no index that a
        -- request of its kind inserts into: it probes the primary key, and the other two indexes are partial.
        is_stored := mesh.probe_idempotency_key(operation, stored_key, array['*', nullif(scope, '*')]);
    elsif not exists (select from mesh.idempotency i where i.operation = operation and i.key = stored_key)
          and not exists (select from mesh.idempotency i where i.operation = operation and i.key = key) then
        -- Most keys are fresh, and one query costs less than the three below.
        outcome := 'fresh';
        return;
    end if;
    if is_stored then
        select i.* into stored
        from (values (scope), (nullif('*', scope))) as wanted (scope),
             lateral (select * from mesh.idempotency i
                      where i.operation = operation and i.key = stored_key and i.scope = wanted.scope offset 0) as i;
    end if;
    if stored.key is null and scope = '*' then
        select i.* into stored from mesh.idempotency i
        where i.operation || ' ' || i.key = operation || ' ' || stored_key and left(i.scope, 1) = '~';
    end if;
    if stored.key is not null then
        is_same := stored.fingerprint = convert_to(request, 'UTF8');
        is_own := keeps_reply and (stored.scope = scope or stored.scope = '*' and is_random);
    else
        old_scope := mesh.digest(convert_to(salt || chr(31) || old_caller, 'UTF8'));
        select i.* into stored from mesh.idempotency i
        where i.operation || ' ' || i.key = any (array[operation || ' ' || key, operation || ' ' || stored_key])
          and left(i.scope, 1) not in ('*', '~')
        order by i.scope = old_scope desc;
        if not found then
            if current_setting('transaction_isolation') = 'repeatable read' then
                perform mesh.mark_idempotency_key(operation, stored_key);
            end if;
            outcome := 'fresh';
            return;
        end if;
        is_same := exists (select from unnest(old_fingerprints) as old
                           where stored.fingerprint in (old, convert_to(mesh.digest(salt_bytes || old), 'UTF8')));
        is_own := is_random or stored.scope = '' or stored.scope = old_scope and (scope <> '*' or stored.credentials = '');
    end if;
    outcome := case when not is_same then 'mismatch' when is_own then 'replayed' else 'withheld' end;
end
$$;
comment on function mesh.claim_idempotency_key is 'Locks an Idempotency-Key for the transaction, and says whether it has been used';

-- Versions 4 and 7, with or without hyphens. Nobody can guess such a key, so whoever sends it has sent it before.
create or replace function mesh.is_random_uuid(key text) returns boolean language plpgsql immutable as $$
declare
    hex constant text := lower(replace(key, '-', '') collate "C");
begin
    return length(hex) = 32 and ltrim(hex, '0123456789abcdef') = '' and substr(hex, 13, 1) in ('4', '7')
           and substr(hex, 17, 1) in ('8', '9', 'a', 'b');
end
$$;

-- Whether a key is stored in one of the `scopes`, without reading an index. It fails with a serialization failure if the key was stored
-- between the transaction's snapshot and its lock on the key, and the next run then finds it. See `mesh.has_one_snapshot`.
create or replace function mesh.probe_idempotency_key(operation text, key text, scopes text[]) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
declare
    wanted   constant text[] := array_remove(scopes, null);
    inserted integer;
begin
    insert into mesh.idempotency (operation, key, scope, fingerprint, root_id, status, headers, body)
    select operation, key, scope, '', gen_random_uuid(), 200, '[]', '' from unnest(wanted) as scope
    on conflict do nothing;
    get diagnostics inserted = row_count;
    raise no_data_found;
exception when no_data_found then
    -- The error has taken the rows back, so that no other caller of the key waits for them.
    return inserted < cardinality(wanted);
end
$$;

-- The key in the header `Idempotency-Key`, which may be a quoted string, or null if it is malformed.
create or replace function mesh.parse_idempotency_key(header text) returns text language plpgsql immutable as $$
declare
    key text := btrim(header, ' ' || chr(9));
begin
    if starts_with(key, '"') then
        key := regexp_replace(substring(key from E'^"((?:[^"\\\\]|\\\\["\\\\])*)"$'), E'\\\\(.)', E'\\1', 'g');
    end if;
    return case when length(key) <= 255 and key collate "C" ~ '^[!-~]+$' then key end;
end
$$;

-- What a library answers to a request whose key is not fresh. The runtime has the same problems.
create or replace function mesh.answer_used_key(outcome text, stored mesh.idempotency) returns text language plpgsql stable as $$
declare
    reused  constant text := 'was used for a request with another path, query or body';
    refusal constant jsonb := mesh.problem(422, 'idempotency-key-reused', 'this Idempotency-Key ' || reused, 'Idempotency-Key', reused);
    headers jsonb;
begin
    if outcome = 'in_progress' then
        return mesh.problem(409, 'request-in-progress',
                            'a request with this Idempotency-Key is still running; its reply can be had by repeating it');
    elsif outcome = 'withheld' then
        return mesh.problem(409, 'reply-withheld',
                            'a request with this Idempotency-Key is done, but nothing shows that it was yours; to get the reply to a '
                            'repeated request, use a random UUID as the key, or let the operation name its caller with `user`');
    elsif outcome = 'mismatch' then
        -- An older build may have taken its fingerprint with secrets in it, which a library sends only when it is told so.
        return refusal || case when left(stored.scope, 1) not in ('*', '~') then jsonb '{"unscoped": true}' else '{}' end;
    elsif stored.encrypted_reply is not null then
        -- The library sends the refusal if it cannot decrypt the reply.
        return refusal || jsonb_build_object('encrypted', encode(stored.encrypted_reply, 'base64'));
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

-- The routines below serve 0.6.0 during a rollout and after a rollback.

-- 0.6.0 cannot see the keys of later builds, so this stops it before it commits a second effect. It answers this SQLSTATE with 503, and
-- the client's next try may reach a later build.
create or replace function mesh.refuse_used_key() returns trigger language plpgsql
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
declare
    stored_key constant text := 'restored ' || mesh.digest(convert_to(concat_ws(chr(31), 'mesh/http', new.operation, new.key), 'UTF8'));
begin
    perform pg_advisory_xact_lock(hashtextextended(stored_key, 0));
    if current_setting('transaction_isolation') = 'repeatable read' then
        perform mesh.mark_idempotency_key(new.operation, stored_key);
    end if;
    if exists (select from mesh.idempotency i
               where i.operation = new.operation and i.key = stored_key and left(i.scope, 1) in ('*', '~')) then
        raise query_canceled using message = 'a newer build has done a request with this Idempotency-Key, and only it can answer a repeat';
    end if;
    return new;
end
$$;

-- In `repeatable read`, neither build sees a key that the other has stored since its snapshot. So both write this row, and the later one
-- fails with a serialization failure. `serializable` notices the conflict by itself.
create or replace function mesh.mark_idempotency_key(operation text, stored_key text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
begin
    insert into mesh.idempotency (operation, key, scope, fingerprint, root_id, status, headers, body)
    values (operation, stored_key || ' mark', '*', '', gen_random_uuid(), 410, '[]', '')
    on conflict do nothing;
end
$$;

-- Takes a key for a library of 0.6.0, whose keys belong to a context and a user, or else to the same credentials.
create or replace function mesh.claim_scoped_key(
    operation text, header text, fingerprint bytea, caller text, credentials text, out key text, out digest text, out answer text)
language plpgsql set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
declare
    lock   constant text := concat_ws(chr(31), 'mesh/http', operation, header);
    scope  constant text := mesh.digest(convert_to(lock || chr(31) || caller, 'UTF8'));
    stored mesh.idempotency;
begin
    key := header;
    digest := concat_ws('.', mesh.digest(convert_to(lock, 'UTF8')), mesh.digest(convert_to(lock, 'UTF8') || fingerprint), scope, credentials);
    if not (pg_try_advisory_xact_lock_shared(hashtextextended(lock, 0)) and pg_try_advisory_xact_lock(hashtextextended(scope, 0))) then
        answer := mesh.answer_used_key('in_progress', null);
        return;
    end if;
    -- With `in`, a plan from an empty table might read all keys.
    select i.* into stored
    from unnest(array[key, 'restored ' || split_part(digest, '.', 1)]) as spelling, unnest(array[scope, '']) as owner,
         lateral (select * from mesh.idempotency i where i.operation = operation and i.key = spelling and i.scope = owner offset 0) as i;
    if found then
        answer := mesh.stored_answer(stored, fingerprint, digest, credentials);
    elsif mesh.has_one_snapshot() then
        perform mesh.confirm_new_key(operation, key, scope);
    end if;
end
$$;

-- The answer of `mesh.claim_scoped_key` for a stored key.
create or replace function mesh.stored_answer(stored mesh.idempotency, fingerprint bytea, digest text, credentials text) returns text
language plpgsql stable as $$
declare
    is_same constant boolean := stored.fingerprint in (fingerprint, convert_to(split_part(digest, '.', 2), 'UTF8'))
                                and (stored.scope = '' or stored.credentials = credentials);
begin
    return mesh.answer_used_key(case when is_same then 'replayed' else 'mismatch' end, stored);
end
$$;

-- Fails with a serialization failure if 0.6.0 has stored a key between the transaction's snapshot and its lock on the key.
create or replace function mesh.confirm_new_key(operation text, key text, scope text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    perform mesh.probe_idempotency_key(operation, key, array['', scope]);
end
$$;
