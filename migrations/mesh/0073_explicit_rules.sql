-- `cargo xtask routines` has generated this migration from migrations/routines.

drop routine mesh.reset_settings();

drop routine mesh.has_plain_schema();

drop routine mesh.claim_key(text,text,bytea);

drop routine mesh.custom_settings();

drop routine mesh.survey_session();

drop routine mesh.reset_session(text);

drop routine mesh.begin_batch(text);

drop routine mesh.look_up(uuid[],text[],text[]);

drop routine mesh.count_subtransactions();

drop routine mesh.batch_room(text);

drop routine mesh.delivery_state(uuid,text,text);

create or replace function mesh.apply_batch(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    tickets constant jsonb[] := string_to_array(nullif(current_setting('mesh.deliveries', true), ''), chr(10))::jsonb[];
    first   constant jsonb := (array_remove(tickets, 'false'))[1];
    members json[];
    effects mesh.effect[];
    kinds   record;
    setting text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or a reply has a NUL character or a lone surrogate in a string');
    end if;
    -- A member that is null has left the batch, as have those that are missing at the end.
    members := array(select case when json_typeof(member) <> 'null' then member end from json_array_elements(work::json) as member);
    if (cardinality(members) = cardinality(tickets) or cardinality(members) < cardinality(tickets) and first ?| '{batch,root}')
       is not true or first ?| '{letter,reset,redo,rehearsal}' then
        raise exception 'mesh.apply_batch: call it once after mesh.claim_all or mesh.claim_requests, in the same transaction, with an '
                        'object for each member of the batch' using errcode = 'object_not_in_prerequisite_state';
    end if;
    setting := mesh.confirm_plain_schema();

    effects := mesh.stage_effects(tickets, members);
    select bool_or(e.is_valid is not true or exists (select from mesh.held_event h where h.partition_key = e.key offset 0)) as is_refused,
           bool_or(e.action = 'publish') as publishes, bool_or(e.action <> 'publish') as schedules
    into kinds from unnest(effects) e;
    if kinds.is_refused then
        perform mesh.refuse('an effect of the batch is invalid, or its key is held: run each member alone');
    end if;
    if kinds.schedules then
        perform mesh.apply_schedules(effects);
    end if;
    if kinds.publishes then
        perform mesh.insert_staged(array(
            select v from unnest(effects) with ordinality e, lateral unnest(e.versions) v where e.action = 'publish'));
    end if;

    if first ? 'root' then
        perform mesh.finish_requests(tickets, members, effects);
    elsif num_nonnulls(variadic members) < cardinality(tickets) then
        delete from mesh.inbox i using unnest(tickets, members) as _ (ticket, member)
        where member is null and i.event_id = (ticket ->> 'occurrence')::uuid and i.subscriber = ticket ->> 'subscriber';
    end if;
    if first ? 'step' then
        perform mesh.save_sagas(tickets, array(select member -> 'saga' from unnest(members) as member));
    end if;

    setting := set_config('mesh.deliveries', '', true);
    if first is not null then
        execute 'close mesh_awaits_apply';
    end if;
    return 'null';
end
$$;
comment on function mesh.apply_batch is
    'Applies the effects, replies and saga states of a batch, and releases the claims that it has left';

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
grant execute on routine mesh.claim_idempotency_key(text,text,text,bytea,text,bytea[]) to public;

create or replace function mesh.is_random_uuid(key text) returns boolean language plpgsql immutable as $$
declare
    hex constant text := lower(replace(key, '-', '') collate "C");
begin
    return length(hex) = 32 and ltrim(hex, '0123456789abcdef') = '' and substr(hex, 13, 1) in ('4', '7')
           and substr(hex, 17, 1) in ('8', '9', 'a', 'b');
end
$$;
grant execute on routine mesh.is_random_uuid(text) to public;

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
grant execute on routine mesh.probe_idempotency_key(text,text,text[]) to public;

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
grant execute on routine mesh.parse_idempotency_key(text) to public;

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
grant execute on routine mesh.answer_used_key(text,mesh.idempotency) to public;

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

create or replace function mesh.mark_idempotency_key(operation text, stored_key text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
begin
    insert into mesh.idempotency (operation, key, scope, fingerprint, root_id, status, headers, body)
    values (operation, stored_key || ' mark', '*', '', gen_random_uuid(), 410, '[]', '')
    on conflict do nothing;
end
$$;
grant execute on routine mesh.mark_idempotency_key(text,text) to public;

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

create or replace function mesh.stored_answer(stored mesh.idempotency, fingerprint bytea, digest text, credentials text) returns text
language plpgsql stable as $$
declare
    is_same constant boolean := stored.fingerprint in (fingerprint, convert_to(split_part(digest, '.', 2), 'UTF8'))
                                and (stored.scope = '' or stored.credentials = credentials);
begin
    return mesh.answer_used_key(case when is_same then 'replayed' else 'mismatch' end, stored);
end
$$;

create or replace function mesh.confirm_new_key(operation text, key text, scope text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    perform mesh.probe_idempotency_key(operation, key, array['', scope]);
end
$$;

create or replace function mesh.first_waiting(subscriber text, key text)
returns table (id bigint, event_id uuid, stream_sequence bigint, is_overtaken boolean) language sql stable as $$
    select d.id, d.event_id, d.stream_sequence, d.overtaken_by is not null or d.reason = 'overtaken'
    from mesh.dead_letter d
    where d.subscriber = first_waiting.subscriber and d.partition_key = key and d.state <> 'discarded'
    order by d.stream_sequence, d.id limit 1
$$;
grant execute on routine mesh.first_waiting(text,text) to public;

create or replace function mesh.earlier_of_key(subscriber text, key text, event_id uuid, stream_sequence bigint)
returns table (id bigint, earlier_event uuid, earlier_subscriber text) language plpgsql stable
set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
set plan_cache_mode = force_generic_plan as $$
#variable_conflict use_variable
begin
    if exists (select from mesh.subscriber own where own.name = subscriber and own.keeps_key_order) then
        return query
        select head.id, head.event_id, other.name
        from mesh.subscriber other
        cross join lateral mesh.first_waiting(other.name, key) head
        where other.keeps_key_order and other.name <> subscriber and not head.is_overtaken
          and head.event_id <> event_id and (head.stream_sequence < stream_sequence) is not false
          and not exists (select from mesh.held_event h where h.letter_event_id = event_id and h.subscriber = subscriber)
        order by head.stream_sequence, head.id
        limit 1;
    end if;
end
$$;

create or replace function mesh.overtake(subscriber text, key text, event_id uuid, stream_sequence bigint) returns void language plpgsql
set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
set plan_cache_mode = force_generic_plan as $$
#variable_conflict use_variable
declare
    other  text;
    letter record;
begin
    for other in
        select s.name from mesh.subscriber s
        where s.name not in ('', subscriber) and strpos(s.name, '@') = 0
          and (not s.keeps_key_order or (select head.is_overtaken from mesh.first_waiting(s.name, key) head))
          and exists (select from mesh.subscriber own where own.name = subscriber and own.keeps_key_order)
    loop
        for letter in
            select d.id, d.overtaken_by, d.reason from mesh.dead_letter d
            where d.subscriber = other and d.partition_key = key and d.state <> 'discarded' and d.reason <> 'diverged'
              and d.stream_sequence < coalesce(stream_sequence, 9223372036854775807) and d.event_id <> event_id
            order by d.stream_sequence desc, d.id desc
        loop
            -- The ones before it were marked with it, so a long backlog is not read again.
            exit when letter.overtaken_by is not null or letter.reason = 'overtaken';
            -- A subscriber that has opted out may be running it, and must hold up nobody.
            update mesh.dead_letter d set overtaken_by = event_id
            where d.id = (select l.id from mesh.dead_letter l where l.id = letter.id for update skip locked);
        end loop;
    end loop;
end
$$;

create or replace function mesh.apply_step(work text, outcome text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    ticket      constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    applied     constant text := mesh.apply_ordinary(work);
    saga_name   constant text := ticket #>> '{step,saga}';
    saga_left   constant json := outcome;
    own_key     constant text := saga_left ->> 'key';
    new_state   constant json := saga_left -> 'state';
    has_ended   constant boolean := saga_left ->> 'ended';
    is_ordinary boolean := json_typeof(new_state) = 'object';
    fields      text[];
begin
    if has_ended then
        perform from mesh.scheduled s where s.partition_key = any (mesh.spellings(own_key) || (ticket #>> '{step,key}')) limit 1;
        is_ordinary := is_ordinary and not found;
        if ticket #> '{step,keyed_by_field}' = '[]' then
            fields := '{}';
        else
            fields := array(select jsonb_array_elements_text(ticket #> '{step,keyed_by_field}'));
        end if;
    end if;
    if is_ordinary then
        insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
        select s.saga, ticket ->> 'subscriber', (ticket ->> 'occurrence')::uuid, s.key, s.state, s.version, s.steps
        from mesh.saga_state s where s.saga = saga_name and s.key = own_key
        on conflict do nothing;
        if found then
            update mesh.saga_state s
            set state = new_state, version = (saga_left ->> 'version')::integer, steps = s.steps + 1, keyed_by_field = fields,
                quiet_from = case when has_ended then now() end, flow_id = (ticket ->> 'flow')::uuid
            where s.saga = saga_name and s.key = own_key;
            return applied;
        end if;
    end if;
    perform mesh.save_sagas(array[mesh.claimed_step()], array[saga_left]);
    return applied;
end
$$;
comment on function mesh.apply_step is 'Applies the effects of the claimed step, and stores the state that it has left';

create or replace function mesh.why_no_plain_functions() returns text language plpgsql stable as $$
begin
    return (
        select format('the function %s %s', p.oid::regproc, reason)
        from pg_proc p
        join pg_language l on l.oid = p.prolang
        left join pg_depend d on (d.classid, d.objid, d.deptype) = ('pg_proc'::regclass, p.oid, 'e')
        left join pg_extension e on e.oid = d.refobjid,
        lateral (select case
            when e.extname like 'postgis%' then null
            when l.lanname in ('c', 'internal') then case
                when p.prorettype = 'trigger'::regtype then case
                    when (e.extname in ('autoinc', 'insert_username', 'lo', 'moddatetime', 'refint', 'pg_cron')) is not true
                    then 'is a compiled trigger, which cannot be read' end
                when e.oid is null and p.provolatile <> 'i' and p.prokind = 'f' then 'is compiled code, which cannot be read' end
            -- No plain statement can name it.
            when e.oid is not null and mesh.why_no_plain_words(p.proname) is not null then null
            when l.lanname not in ('sql', 'plpgsql') then format('is written in %s, which cannot be read', l.lanname)
            else coalesce(mesh.why_no_plain_body(coalesce(pg_get_function_sqlbody(p.oid), p.prosrc)),
                          mesh.why_no_plain_words(pg_get_expr(p.proargdefaults, 0)),
                          case when p.oid in (select tgfoid from pg_trigger where not tgdeferrable) then mesh.why_no_plain_trigger(p.oid) end)
        end offset 0) as _ (reason)
        -- A procedure needs `call`, and an event trigger a change of the schema. Neither is plain.
        where p.oid >= 16384 and p.pronamespace <> 'mesh'::regnamespace and p.prokind <> 'p' and p.prorettype <> 'event_trigger'::regtype
          and (p.prorettype <> 'trigger'::regtype or p.oid in (select tgfoid from pg_trigger where not tgisinternal))
          and not pg_is_other_temp_schema(p.pronamespace) and reason is not null
        limit 1);
end
$$;

create or replace function mesh.why_no_plain_tables() returns text language plpgsql stable as $$
begin
    return (
        with own as (
            select oid, relkind from pg_class
            where oid >= 16384 and relnamespace <> 'mesh'::regnamespace and relkind in ('r', 'p', 'v', 'f') and relpersistence <> 't'
        -- Otherwise the planner may judge each of PostgreSQL's own views before it finds out that the view does not count.
        ), object (catalog, id, part, reason) as materialized (
            select 'pg_trigger'::regclass, oid, 0,
                   case when tgdeferrable then 'waits for the commit'
                        when tgqual is not null or tgfoid < 16384
                        then coalesce(mesh.why_no_plain_words(pg_get_triggerdef(oid)), mesh.why_no_plain_reaction(pg_get_triggerdef(oid))) end
            from pg_trigger where not tgisinternal and tgrelid in (select oid from own)
            union all
            select 'pg_class'::regclass, oid, 0, 'has a transaction of its own on another server' from own where relkind = 'f'
            union all
            select 'pg_policy'::regclass, oid, 0,
                   mesh.why_no_plain_words(concat_ws(' ', pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)))
            from pg_policy
            union all
            select 'pg_class'::regclass, ev_class, 0,
                   case when ev_action::text like '%{NOTIFY%' then 'has a rule that waits for the commit'
                        else coalesce(mesh.why_no_plain_words(pg_get_ruledef(oid)),
                                      -- The rule of a view's `select` reacts to no write.
                                      'has a rule that ' || case when ev_type <> '1' then mesh.why_no_plain_reaction(pg_get_ruledef(oid)) end) end
            from pg_rewrite
            where ev_class in (select oid from own)
              and ev_class not in (select objid from pg_depend where refclassid = 'pg_extension'::regclass and classid = 'pg_class'::regclass)
            union all
            select 'pg_class'::regclass, adrelid, adnum, 'has a default that ' || mesh.why_no_plain_words(pg_get_expr(adbin, adrelid))
            from pg_attrdef where adrelid in (select oid from own)
            union all
            select 'pg_type'::regclass, oid, 0, 'has a default that ' || mesh.why_no_plain_words(pg_get_expr(typdefaultbin, 0))
            from pg_type where typtype = 'd' and oid >= 16384
            union all
            select 'pg_constraint'::regclass, oid, 0, mesh.why_no_plain_words(pg_get_expr(conbin, conrelid))
            from pg_constraint where contype = 'c' and oid >= 16384 and connamespace <> 'mesh'::regnamespace
        )
        select format('the %s %s', pg_describe_object(catalog, id, part), reason) from object where reason is not null limit 1);
end
$$;

create or replace function mesh.why_no_plain_trigger(function_id oid) returns text language plpgsql stable as $$
begin
    return (
        with recursive readable as materialized (
            select p.oid, regexp_split_to_array(lower(p.proname), E'\\W+') as name, coalesce(pg_get_function_sqlbody(p.oid), p.prosrc) as body
            from pg_proc p join pg_language l on l.oid = p.prolang
            where p.oid >= 16384 and p.pronamespace <> 'mesh'::regnamespace and l.lanname in ('sql', 'plpgsql')
              and (p.prorettype <> 'trigger'::regtype or p.oid = function_id)
        ), reached (body) as (
            select body from readable where oid = function_id
            union
            select called.body
            from reached, lateral (select regexp_split_to_array(lower(reached.body), E'\\W+') offset 0) as _ (words), readable called
            where called.name <@ words
        )
        select 'is a trigger that ' || min(mesh.why_no_plain_reaction(body)) from reached);
end
$$;
grant execute on routine mesh.why_no_plain_trigger(oid) to public;

create or replace function mesh.why_no_plain_reaction(body text) returns text language plpgsql immutable as $$
declare
    code   constant text := mesh.without_quotes(mesh.without_comments(body));
    stamps constant text := $re$(^|;|\m(begin|then|else))\s*\w+[.](\w+|"")\s*:?=[^;=<>]*(?=;)$re$;
begin
    return case
        when code ~ $re$\m((insert|merge)\s+into|delete\s+from|update\M[^;]*\mset)\M$re$
            then 'writes other rows, which may keep a history by the time of the transaction'
        when regexp_replace(code, stamps, ' ', 'g')
             ~ $re$\m(now\s*[(]|((transaction|statement|current)_timestamp|current_time|localtime(stamp)?)\M)$re$
            then 'uses the time of the transaction for more than setting a column'
    end;
end
$$;
grant execute on routine mesh.why_no_plain_reaction(text) to public;

create or replace function mesh.without_comments(code text) returns text language sql immutable
return regexp_replace(lower(code collate "C"), E'(''[^'']*''|"[^"]*")|--[^\n\r]*|/[*](?:[^*]|[*]+[^*/])*[*]+/', E'\\1 ', 'g');
grant execute on routine mesh.without_comments(text) to public;

create or replace function mesh.without_quotes(code text) returns text language sql immutable
return regexp_replace(code, $re$'[^']*'|"[^"]*"$re$, '""', 'g');
grant execute on routine mesh.without_quotes(text) to public;

create or replace function mesh.why_no_plain_body(body text) returns text language plpgsql immutable as $$
declare
    code     constant text := mesh.without_comments(body);
    unquoted constant text := mesh.without_quotes(code);
    is_sql   constant boolean := unquoted !~ $re$^\s*(#|<<|declare\M|begin\M(?!\s+atomic\M))$re$;
    command  constant text := mesh.other_command(unquoted);
begin
    return case
        when unquoted ~ E'\\mexception\\s+when\\M' then 'can catch an error'
        when unquoted ~ E'\\mexecute\\M' then 'runs a query from a string'
        when unquoted ~ E'[$]([^[:space:]$0-9][^[:space:]$]*)?[$]' or strpos(body, $re$\'$re$) > 0 or body ~ '/[*]([^*]|[*]+[^*/])*/[*]'
            then 'has quotes or comments that cannot be read'
        when unquoted ~ E'\\m(ref)?cursor\\M' or command in ('set', 'reset', 'discard', 'open') then 'can change the session'
        when command in ('notify', 'listen', 'unlisten') then 'waits for the commit'
        -- `select ... into` creates a table, except where PL/pgSQL takes it for an assignment.
        when command is not null or regexp_replace(unquoted, $re$\m(insert|merge)\s+into\M$re$, ' ', 'g')
                                    ~ case when is_sql then $re$\minto\M$re$ else $re$\mperform\M[^;]*\minto\M$re$ end
            then 'does more than read and write rows'
        else mesh.why_no_plain_words(code)
    end;
end
$$;

create or replace function mesh.other_command(code text) returns text language plpgsql immutable as $$
declare
    -- What may precede a statement. A loop over the result of another command is not among that.
    control   constant text := $re$(?x) ^(?: \s | [#]\w+\s+\w+ | <<[^<>]*>> | (?:begin(?:\s+atomic)?|else|loop|return\s+query)\M
        | (?:if|elsif|elseif|case|when)\M (?:(?!\mthen\M).)* \mthen\M
        | (?:while|for|foreach)\M (?:(?!\m(?:loop|in\s+(?:call|explain|fetch|show))\M).)* \mloop\M )*$re$;
    allowed   constant text := $re$(?x) ^(?: $ | [{]
        | (?:select|insert|update|delete|merge|with|values|table|perform|return|raise|assert|get|exit|continue|null|end)\M
        | (?:\w+|""|[$]\d+) \s* (?:(?:[.]\s*(?:\w+|"")|\[[^=]*\])\s*)* :?= )$re$;
    statement text;
begin
    -- Parentheses hold no commands, and a condition ends at the first `then` outside them.
    while code ~ '[(][^()]*[)]' loop
        code := regexp_replace(code, '[(][^()]*[)]', '{}', 'g');
    end loop;
    code := regexp_replace(code, $re$(^|;|>>|#\w+\s+\w+|\m(?:begin|then|else|loop))\s*\mdeclare\M(?:(?!\mbegin\M).)*$re$, E'\\1 ', 'g');
    foreach statement in array string_to_array(code, ';') loop
        statement := regexp_replace(statement, control, '');
        if statement !~ allowed then
            return substring(statement from E'^\\w*');
        end if;
    end loop;
    return null;
end
$$;
grant execute on routine mesh.other_command(text) to public;

create or replace function mesh.why_no_plain_words(code text) returns text language plpgsql immutable strict as $$
declare
    rest constant text := regexp_replace(lower(code collate "C"),
        E'\\m(pg_(catalog|advisory_xact_lock(_shared)?|backend_pid|column_size|get_serial_sequence|sleep|typeof)'
        '|mesh[.](read_saga|find_rows|record_rows|original_time))\\M', ' ', 'g');
begin
    return case
        when rest ~ E'\\m(set_config|set_limit|setseed|isn_weak|lo_open|dblink\\w*|pg_settings|pg_temp\\w*)\\M'
            then 'can change the session'
        when rest ~ E'\\m(txid_\\w+|pg_current_xact_id\\w*|[xc]min|[xc]max)\\M|(::|\\mas\\s)\\s*xid\\M'
            then 'reads the identity of its transaction'
        when rest ~ E'\\mpg_(notify|logical_emit_message)\\M' then 'waits for the commit'
        when rest ~ E'\\m(pg_[a-z]|lock_timeout\\M)' then 'uses the state of the server'
        when rest ~ E'\\m(mesh"?\\s*([.]|--|/[*])|set_context\\M)' then 'uses the schema mesh'
        when rest ~ E'_to_xml|\\m(ts_stat|ts_rewrite|crosstab[0-9]?|connectby|xpath_table)\\M' then 'runs a query from a string'
        when rest ~ E'\\mu&["'']' then 'has quotes or comments that cannot be read'
    end;
end
$$;

create or replace function mesh.claim_redo(delivery text) returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket   constant jsonb := delivery;
    root     constant uuid := ticket ->> 'root';
    first    constant uuid := ticket #>> '{redo,events,0,id}';
    -- The stream has only digests of the `Idempotency-Key` and of the request, which `mesh.claim_idempotency_key` looks for.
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

create or replace function mesh.save_sagas(tickets jsonb[], sagas json[]) returns void language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    problem text;
begin
    with step as materialized (
        select ticket, saga_left is not null as has_run, n.state as new_state, n.version as new_version, n.ended, s.*,
               case when n.ended then mesh.spellings(s.key) end as spellings
        from unnest(tickets, sagas) as _ (ticket, saga_left)
        left join json_to_record(saga_left) as n (key text, state json, version integer, ended boolean) on true
        left join lateral (select * from mesh.saga_state s
                           where s.saga = ticket #>> '{step,saga}'
                             and s.key = (select coalesce(n.key, mesh.saga_key(ticket #>> '{step,saga}', ticket #>> '{step,key}')))
                           offset 0) s on true
        where ticket ? 'step'
    ), recorded as (
        insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
        select saga, ticket ->> 'subscriber', (ticket ->> 'occurrence')::uuid, key, state, version, steps from step where has_run
        on conflict do nothing
    ), cancelled as (
        delete from mesh.scheduled s using step
        where step.ended and step.quiet_from is null and s.partition_key = any (step.spellings || (ticket #>> '{step,key}'))
          and ticket #> '{step,subscribers}' ? split_part(split_part(s.emitter, '@', 1), '/', 2) and s.cause_id <> (ticket ->> 'id')::uuid
        returning s.id
    ), saved as (
        update mesh.saga_state s
        set state = new_state, version = new_version, steps = s.steps + 1, flow_id = (ticket ->> 'flow')::uuid,
            quiet_from = case when ended then greatest(now(), (
                select max(due_at) from mesh.scheduled
                where partition_key = any (step.spellings) and id not in (select id from cancelled))) end,
            keyed_by_field = case when ended then array(select jsonb_array_elements_text(ticket #> '{step,keyed_by_field}')) end
        from step where (s.saga, s.key) = (step.saga, step.key) and new_state is not null
    ), blank as (
        delete from mesh.saga_state s using step
        where (s.saga, s.key) = (step.saga, step.key) and step.state is null and new_state is null
    )
    select format('saga %s, key %s: the step has left no state, and one is stored', saga, key) into problem
    from step where has_run and new_state is null and state is not null limit 1;
    if found then
        perform mesh.refuse(problem);
    end if;
end
$$;

create or replace function mesh.cancel_scheduled(event_type text, key text) returns integer language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    name      constant text := substring(event_type collate "C" from '^([a-z0-9_]+[.][a-z0-9_]+)(?:[.]v[0-9]+)?$');
    spellings constant text[] := mesh.spellings(key);
    cancelled integer;
begin
    if name is null or key is null then
        raise exception 'mesh.cancel_scheduled: give a type of the form <domain>.<event>, and a key'
            using errcode = 'invalid_parameter_value';
    end if;
    delete from mesh.scheduled where partition_key = any (spellings) and event = name;
    get diagnostics cancelled = row_count;
    if cancelled = 0 and exists (select from mesh.declaration where paused_until is null or paused_until < now())
       and not exists (select from mesh.declared_event e where starts_with(e.event_type, name || '.')) then
        raise exception 'mesh.cancel_scheduled: % is not declared: correct it; the service declares %', name,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)
            using errcode = 'invalid_parameter_value';
    end if;
    return cancelled;
end
$$;
comment on function mesh.cancel_scheduled(text, text) is
    'Cancels the scheduled events of a type, in any major version, and key. Returns how many';

create or replace function mesh.words(name text) returns text language sql immutable
return lower(regexp_replace(name collate "C", '(?<=[a-z])(?=[A-Z])|(?=[A-Z][a-z]{2})|[^a-zA-Z]+', ' ', 'g'));
grant execute on routine mesh.words(text) to public;

create or replace function mesh.names_secret(name text) returns boolean language sql immutable
return (mesh.letters(name) ~ 'passw|passphrase|passcode|passport|pwd|secret|credential|authori[sz]ation|csrf|xsrf|cvv|cvc|mnemonic'
                             '|(api|access|private|session|signing|encryption)key|seedphrase|securityanswer|socialsecurity'
                             '|(access|auth|backup|mfa|pin|recovery|reset|security|sort|verification)code'
                             '|(account|card|routing)number|(credit|debit)card|bankaccount'
        or mesh.words(name) ~ '(token|otp)(hash|digest)?\y|\y(auth|cards?|cookies?|ibans?|jwt|pan|pass|pins?|pw|ssn)\y')
       and mesh.words(name) !~ '\y(amount|at|balance|brand|count|id|method|on|state|status|type) *$'
       or mesh.letters(name) ~ '(national|secret|tax)id$';

create or replace function mesh.names_secret_number(name text) returns boolean language sql immutable
return mesh.words(name) ~ '\y(number|code) *$' or mesh.names_secret(substring(mesh.words(name) from '([a-z]+) *$'));
grant execute on routine mesh.names_secret_number(text) to public;

create or replace function mesh.without_secrets(document jsonb, field text, events jsonb) returns jsonb language plpgsql stable as $$
begin
    if jsonb_typeof(document) = 'object' and document <> '{}' then
        return (select jsonb_object_agg(key, case when secret is not null and jsonb_typeof(value) = 'number' and mesh.names_secret_number(key)
                                                  then '0' else mesh.without_secrets(value, secret, events) end)
                from jsonb_each(document), coalesce(field, case when mesh.names_secret(key) then key end) as secret);
    elsif jsonb_typeof(document) = 'array' and document <> '[]' then
        return (select jsonb_agg(mesh.without_secrets(value, field, events) order by ordinality)
                from jsonb_array_elements(document) with ordinality);
    elsif field is null or jsonb_typeof(document) <> 'string' then
        return document;
    elsif mesh.names_password(field) then
        return '"redacted"';
    elsif jsonb_path_exists(events, 'strict $.** ? (@ == $secret)', jsonb_build_object('secret', document)) then
        return document;
    end if;
    return to_jsonb(mesh.stand_in(document #>> '{}'));
end
$$;

create or replace function mesh.declaration_problem(event_type text, emitter text, body json) returns text language plpgsql stable as $$
declare
    declared mesh.declared_event;
begin
    select e.* into declared
    from mesh.declaration d left join mesh.declared_event e on e.event_type = declaration_problem.event_type
    where d.paused_until is null or d.paused_until < now();
    if not found then
        return null;
    elsif declared.event_type is null then
        return case when emitter is not null then format(
            '%s is not declared by the service, which declares %s: correct it, or add it to [publishers] in subscribers.toml, '
            'or in Rust to a Service::publisher', event_type,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)) end;
    elsif emitter <> 'sql' and emitter <> all (declared.emitters) then
        return format('the emitter %s does not declare %s: pass %s, or add it to [publishers] in subscribers.toml, '
                      'or in Rust to a Service::publisher',
                      emitter, event_type, coalesce(nullif(array_to_string(declared.emitters, ' or '), ''), 'no emitter'));
    elsif declared.schema is null then
        return null;
    end if;
    return 'the schema of ' || event_type || ' refuses this body: ' || mesh.schema_problem(body::jsonb, declared.schema, 'body');
end
$$;

create or replace function mesh.read_saga(saga text, key text) returns text language sql stable
as $$
    select coalesce((select pg_catalog.json_build_object('state', s.state, 'version', pg_catalog.abs(s.version),
                                                         'expired', s.version < 0)::pg_catalog.text
                     from mesh.saga_state s
                     where s.saga = read_saga.saga and s.key = (select mesh.saga_key(read_saga.saga, read_saga.key))
                       and s.state is not null), 'null')
$$;
comment on function mesh.read_saga is 'The stored state of a saga and its version, without a lock';
