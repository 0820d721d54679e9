-- `cargo xtask routines` has generated this migration from migrations/routines.

drop routine mesh.effects_of(json);

drop routine mesh.first_event(uuid,json);

create or replace function mesh.apply_general(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    current     constant text := coalesce(current_setting('mesh.delivery', true), '');
    ticket      constant jsonb := nullif(current, '');
    is_request  constant boolean := ticket ? 'root';
    tickets     constant text[] := case when is_request then array[current]
                                        else string_to_array(current_setting('mesh.deliveries', true), chr(10)) end;
    outcome     json;
    lists       json;
    first_event uuid;
    guard       refcursor := 'mesh_awaits_apply';
    setting     text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or the reply has a NUL character or a lone surrogate in a string');
    end if;
    outcome := work;
    lists := outcome -> 'effects';
    if (json_typeof(lists) = 'array' and json_array_length(lists) = nullif(cardinality(tickets), 0)) is not true then
        raise exception 'mesh.apply: call it once after mesh.claim_all or mesh.claim_request, in the same transaction, with one list '
                        'of `effects` for each delivery' using errcode = 'object_not_in_prerequisite_state';
    end if;
    first_event := mesh.apply_effects(tickets, lists);

    if ticket ? 'outer' then
        setting := set_config('mesh.delivery', ticket ->> 'outer', true);
        if ticket ->> 'outer' <> '' then
            return '{"commit":true}';
        end if;
    elsif is_request then
        -- A trigger may have published the first event.
        perform mesh.finish_request(ticket, outcome -> 'reply', coalesce((ticket ->> 'id')::uuid, first_event));
    else
        setting := set_config('mesh.deliveries', '', true);
        if ticket ? 'redo' then
            perform mesh.finish_redo(ticket);
        elsif ticket ? 'rehearsal' then
            return null;
        end if;
    end if;
    if 'false' <> any (tickets) then
        close guard;
    end if;
    return '{"commit":true}';
end
$$;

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
    members := array(select json_array_elements(work::json));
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
    elsif cardinality(members) < cardinality(tickets) then
        delete from mesh.inbox i using unnest(tickets[cardinality(members) + 1:]) as ticket
        where i.event_id = (ticket ->> 'occurrence')::uuid and i.subscriber = ticket ->> 'subscriber';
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

create or replace function mesh.finish_rehearsal(ticket jsonb) returns json language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    flow constant uuid := ticket ->> 'flow';
begin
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

create or replace function mesh.begin_batch() returns text language plpgsql as $$
declare
    tickets constant text[] := pg_catalog.string_to_array(pg_catalog.current_setting('mesh.deliveries'), pg_catalog.chr(10));
    first   constant jsonb := (pg_catalog.array_remove(tickets, 'false'))[1];
    reason  text;
begin
    -- A handler that waits for a lock holds up the others. It waits without this limit when it runs alone.
    set local lock_timeout = '100ms';
    -- A later member could otherwise heal a violation, with which an earlier one would have failed alone.
    set constraints all immediate;
    reason := mesh.why_not_plain();
    return pg_catalog.json_build_object(
        'not_plain', reason, 'within_ms', first -> 'batch',
        'states', case when first ? 'step' and reason is null then mesh.lock_sagas(tickets::jsonb[]) end);
end
$$;
comment on function mesh.begin_batch() is 'Prepares the claimed batch for its handlers, and locks the states of its steps';
grant execute on routine mesh.begin_batch() to public;

create or replace function mesh.begin_batch(wants_survey text) returns text language plpgsql as $$
declare
    begun constant json := mesh.begin_batch();
begin
    if begun ->> 'not_plain' is not null then
        perform mesh.confirm_plain_schema();
    end if;
    return pg_catalog.json_build_object('is_plain', true, 'survey', null, 'within_ms', begun -> 'within_ms', 'states', begun -> 'states');
end
$$;
comment on function mesh.begin_batch(text) is 'Unused, except by the libraries of 0.5.0';

create or replace function mesh.survey_session() returns text language sql return null::text;
comment on function mesh.survey_session is 'Unused, except by a batch that is running during the upgrade from 0.5.0';

create or replace function mesh.custom_settings() returns setof text language sql stable as 'select null::text where false';
comment on function mesh.custom_settings is 'Unused, except by a batch that is running during the upgrade from 0.5.0';

create or replace function mesh.reset_session(survey text) returns text language plpgsql as $$
begin
    raise 'a session cannot be reset: run each member of this batch alone' using errcode = 'object_not_in_prerequisite_state';
end
$$;
comment on function mesh.reset_session is 'Unused, except by a batch that is running during the upgrade from 0.5.0';

create or replace function mesh.has_plain_schema() returns boolean language sql stable return false;
comment on function mesh.has_plain_schema is 'Unused, except by the runtime of 0.5.0';

create or replace function mesh.reset_settings() returns void language plpgsql as $$
declare
    levels constant text[] := '{off, local, remote_write, on, remote_apply}';
    -- `mesh.durability` remembers the level while a later handler lowers it.
    asked  constant integer := greatest(pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')),
                                        pg_catalog.array_position(levels, pg_catalog.current_setting('mesh.durability', true)));
begin
    reset all;
    if asked > pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')) then
        perform pg_catalog.set_config('synchronous_commit', levels[asked], true),
                pg_catalog.set_config('mesh.durability', levels[asked], true);
    end if;
end
$$;
comment on function mesh.reset_settings is 'Unused, except by the runtime of 0.5.0';

create or replace function mesh.batch_room(handlers text) returns text language sql immutable
return greatest(0, 16 - handlers::integer)::text;
comment on function mesh.batch_room is 'Unused, except by the runtime and the libraries of 0.5.0';

create or replace function mesh.count_subtransactions() returns integer language sql return null::integer;
comment on function mesh.count_subtransactions is 'Unused, except by a batch that is running during the upgrade from 0.5.0';

create or replace function mesh.is_being_rebuilt(name text) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    -- This writes nothing. It fails if a rebuild has begun since the snapshot, since every read model has its row from the start.
    if mesh.has_one_snapshot() then
        insert into mesh.rebuild select * from mesh.rebuild where subscriber = name on conflict do nothing;
    end if;
    return exists (select from mesh.rebuild where subscriber = name and state in ('resetting', 'feeding'));
end
$$;
grant execute on routine mesh.is_being_rebuilt(text) to public;

create or replace function mesh.has_one_snapshot() returns boolean language sql stable
return current_setting('transaction_isolation') in ('repeatable read', 'serializable');
grant execute on routine mesh.has_one_snapshot() to public;

create or replace function mesh.claim_general(deliveries text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    list     constant jsonb := case when starts_with(ltrim(deliveries), '[') then deliveries::jsonb else '[]' end;
    size     constant integer := jsonb_array_length(list);
    server   constant numeric := extract(epoch from pg_postmaster_start_time());
    lines    text[];
    ticket   jsonb;
    tickets  jsonb[];
    name     text;
    is_valid boolean;
    is_stale boolean;
    claimed  uuid[];
    id       uuid;
    seeds    text[];
    setting  text;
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
    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    claimed := case when is_stale is not true then mesh.claim_tickets(tickets, lines[1]) end;

    if claimed is not null then
        perform mesh.await_apply();
    end if;
    for place in 1 .. size loop
        ticket := tickets[place];
        id := ticket ->> 'occurrence';
        if id = any (claimed) then
            claimed := array_remove(claimed, id);
            setting := mesh.remember_delivery(ticket);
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
        setting := set_config('idle_in_transaction_session_timeout', tickets[1] ->> 'timeout_ms', true);
    end if;
    return '[' || array_to_string(seeds, ',') || ']';
end
$$;

create or replace function mesh.claim_tickets(tickets jsonb[], first_line text) returns uuid[] language plpgsql as $$
declare
    first      constant jsonb := tickets[1];
    first_name constant text := first ->> 'subscriber';
    claimed    uuid[];
begin
    -- The sidecar has posted such a delivery without asking the database, so the claim makes the sidecar's other checks too.
    if first ? 'incarnation' then
        if first ->> 'incarnation' is distinct from mesh.incarnation()
           or exists (select from mesh.subscriber s where s.name = first_name and s.paused_at is not null) then
            return null;
        end if;
    end if;

    if first ? 'letter' then
        claimed := case when mesh.claim_letter(first_line) then array[first ->> 'occurrence'] end;
    elsif first ? 'reset' then
        claimed := case when mesh.claim_reset(first -> 'reset') then array[first ->> 'occurrence'] end;
    elsif first ? 'rebuild' then
        with inserted as (
            insert into mesh.inbox as i (event_id, subscriber, content, rebuild)
            select distinct on (1) (t ->> 'occurrence')::uuid, first_name, (t ->> 'content')::bigint, r.run
            from unnest(tickets) as t, mesh.rebuild r
            where r.subscriber = first_name and r.run = (t ->> 'rebuild')::integer and r.state = 'feeding'
            order by 1
            on conflict (event_id, subscriber) do update set rebuild = excluded.rebuild
            where coalesce(i.rebuild, 0) < excluded.rebuild and i.no_effect is distinct from 'dead_letter'
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
        -- Fails if the snapshot hides a later run.
        perform mesh.is_being_rebuilt(first_name);
    else
        -- In a fixed order, so that two transactions that claim the same deliveries cannot deadlock.
        with inserted as (
            insert into mesh.inbox (event_id, subscriber, content)
            select (t ->> 'occurrence')::uuid, first_name, (t ->> 'content')::bigint
            from unnest(tickets) as t
            where not exists (select from mesh.must_wait(first_name, t ->> 'key', (t ->> 'occurrence')::uuid))
            order by 1
            on conflict do nothing
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
    end if;
    return claimed;
end
$$;

create or replace function mesh.claim(delivery text) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket     constant jsonb := case when starts_with(delivery, '{') then delivery::jsonb end;
    occurrence constant uuid := ticket ->> 'occurrence';
    name       constant text := ticket ->> 'subscriber';
    is_redrive constant boolean := ticket ? 'letter';
    may_run    boolean;
    setting    text;
begin
    if occurrence is null or name is null then
        raise exception 'mesh.claim: pass the attribute `delivery` of the event that the sidecar has posted'
            using errcode = 'invalid_parameter_value';
    end if;
    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    if (ticket ->> 'server')::numeric <> extract(epoch from pg_postmaster_start_time()) then
        setting := set_config('mesh.delivery', 'false', true);
        return false;
    end if;
    setting := set_config('mesh.delivery', delivery, true);
    if is_redrive then
        may_run := mesh.reopen_dead_letter(ticket -> 'letter');
    else
        may_run := not exists (select from mesh.must_wait(name, ticket ->> 'key', occurrence));
    end if;
    insert into mesh.inbox (event_id, subscriber, content)
    select occurrence, name, (ticket ->> 'content')::bigint where may_run
    on conflict do nothing;
    if not found then
        setting := set_config('mesh.delivery', 'false', true);
        return false;
    end if;
    setting := mesh.remember_delivery(ticket);
    if (ticket ->> 'attempt')::bigint > 1 then
        delete from mesh.delivery_attempt where event_id = occurrence and subscriber = name;
    end if;
    -- A statement that claims and writes is whole, also in autocommit.
    if ticket ? 'without_library' and current_query() !~* '^\s*(with|insert|update|delete|merge)\M' then
        perform mesh.watch_claim(occurrence, name);
    end if;
    -- A program that hangs would otherwise hold the claim, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', ticket ->> 'timeout_ms', true);
    end if;
    return true;
end
$$;
comment on function mesh.claim(text) is 'Claims a delivery of the sidecar, in the transaction of the caller. On false, do nothing';

create or replace function mesh.watch_claim(occurrence uuid, name text) returns void language plpgsql as $$
declare
    earlier refcursor := 'mesh_watches_claim';
begin
    if exists (select from pg_catalog.pg_cursors c where c.name = 'mesh_watches_claim') then
        close earlier;
    end if;
    update mesh.inbox set is_claimed_alone = false where event_id = occurrence and subscriber = name;
    execute 'declare mesh_watches_claim cursor with hold for select mesh.note_lone_claim($1, $2)' using occurrence, name;
end
$$;
grant execute on routine mesh.watch_claim(uuid,text) to public;

create or replace function mesh.note_lone_claim(occurrence uuid, name text) returns void language plpgsql
set search_path = pg_catalog, pg_temp set plan_cache_mode = force_generic_plan as $$
declare
    claimed_by constant bigint := (select cmin::text::bigint from mesh.inbox where event_id = occurrence and subscriber = name);
begin
    update mesh.inbox set is_claimed_alone = false where event_id = occurrence and subscriber = name;
    update mesh.inbox set is_claimed_alone = true
    where event_id = occurrence and subscriber = name and cmin::text::bigint = claimed_by + 1;
end
$$;
grant execute on routine mesh.note_lone_claim(uuid,text) to public;

create or replace function mesh.claim_letter(delivery text) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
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
    if mesh.is_being_rebuilt(ticket ->> 'subscriber') then
        raise exception 'mesh.claim_all: a rebuild of % has begun', ticket ->> 'subscriber' using errcode = 'object_in_use';
    end if;
    return true;
end
$$;

create or replace function mesh.reopen_dead_letter(letter jsonb) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    redrive   constant uuid := letter #>> '{item,operation_id}';
    item      constant integer := letter #>> '{item,position}';
    locked    record;
begin
    select d.id, d.event_id, d.subscriber into locked from mesh.dead_letter d
    where d.id = (letter ->> 'id')::bigint
      and (d.state <> 'discarded' or exists (select from mesh.operation_item i
                                             where i.operation_id = redrive and i.position = item and i.outcome is null))
    for update of d skip locked;
    if not found then
        return false;
    end if;
    -- The mark of an old dead letter has expired. Any other row shows that the delivery is settled.
    delete from mesh.inbox where event_id = locked.event_id and subscriber = locked.subscriber and no_effect = 'dead_letter';
    if exists (select from mesh.inbox where event_id = locked.event_id and subscriber = locked.subscriber) then
        return false;
    end if;
    -- Arms `mesh.refuse_divergence`. `mesh.publish` removes such a dead letter with the last of its held events.
    update mesh.held_event set stream_sequence = stream_sequence
    where letter_event_id = locked.event_id and subscriber = locked.subscriber;
    if not found then
        delete from mesh.dead_letter where id = locked.id;
    end if;
    update mesh.operation_item set outcome = 'redriven', detail = null, ended_at = clock_timestamp()
    where operation_id = redrive and position = item;
    update mesh.operation set failures_in_row = 0, last_signature = null where operation_id = redrive;
    return true;
end
$$;

create or replace function mesh.look_up_claims(event_ids uuid[], subscribers text[], keys text[])
returns table (is_settled boolean, is_claimed_alone boolean, content bigint, has_dead_letter boolean, is_rebuilding boolean, server text)
language plpgsql volatile
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    rebuilding constant text[] := array(select subscriber from mesh.rebuild where state in ('resetting', 'feeding'));
begin
    server := extract(epoch from pg_postmaster_start_time());
    if cardinality(event_ids) = 1 then
        -- A query that knows the id when it starts opens one partition of the inbox, and not all of them.
        return query
        select state.*, subscribers[1] = any (rebuilding), server from mesh.claim_state(event_ids[1], subscribers[1], keys[1]) as state;
    else
        return query
        select state.*, delivery.subscriber = any (rebuilding), server
        from unnest(event_ids, subscribers, keys) with ordinality as delivery (event_id, subscriber, key, position),
             mesh.claim_state(delivery.event_id, delivery.subscriber, delivery.key) as state
        order by delivery.position;
    end if;
end
$$;
grant execute on routine mesh.look_up_claims(uuid[],text[],text[]) to public;

create or replace function mesh.look_up(event_ids uuid[], subscribers text[], keys text[])
returns table (is_settled boolean, has_dead_letter boolean, is_rebuilding boolean, server text) language sql as $$
    select is_settled, has_dead_letter, is_rebuilding, server from mesh.look_up_claims(event_ids, subscribers, keys)
$$;
comment on function mesh.look_up is 'Unused, except by the sidecar of 0.5.0';

create or replace function mesh.with_kind(flow uuid, kind bytea) returns uuid language sql immutable
return encode(substr(uuid_send(flow), 1, 10) || kind, 'hex')::uuid;
grant execute on routine mesh.with_kind(uuid,bytea) to public;

create or replace function mesh.first_namesake(flow uuid) returns uuid language sql immutable
return case when get_byte(uuid_send(flow), 6) >> 4 = 5 then mesh.with_kind(flow, decode('000000000000', 'hex')) else flow end;
grant execute on routine mesh.first_namesake(uuid) to public;

create or replace function mesh.last_namesake(flow uuid) returns uuid language sql immutable
return case when get_byte(uuid_send(flow), 6) >> 4 = 5 then mesh.with_kind(flow, decode('ffffffffffff', 'hex')) else flow end;
grant execute on routine mesh.last_namesake(uuid) to public;

create or replace function mesh.kind(noun text, service text) returns bytea language sql stable
return substr(sha256(convert_to(noun, 'UTF8')), 1, 3)
       || coalesce(substr(sha256(convert_to(service, 'UTF8')), 1, 3), decode('000000', 'hex'));
grant execute on routine mesh.kind(text,text) to public;

create or replace function mesh.noun_of(field text) returns text language sql immutable
return nullif(regexp_replace(translate(lower(field collate "C"), '_-', ''), '(uuid|id|pk|key|number|code|reference|ref|name|slug)$', ''), '');
grant execute on routine mesh.noun_of(text) to public;

create or replace function mesh.kind_of_key(event_type text, key_field text, is_entry boolean) returns bytea language sql stable
return case when mesh.noun_of(key_field) is not null then mesh.kind(mesh.noun_of(key_field), null)
            when is_entry or strpos(split_part(event_type, '.', 2), '_') > 0
                then mesh.kind(split_part(split_part(event_type, '.', 2), '_', 1), split_part(event_type, '.', 1))
            else mesh.kind('', split_part(event_type, '.', 1)) end;
grant execute on routine mesh.kind_of_key(text,text,boolean) to public;

create or replace function mesh.field_holding(body text, wanted text) returns text language sql stable as $$
    select field.key from json_each_text(body::json) with ordinality as field
    where field.value = wanted order by lower(field.key collate "C") like '%id' desc, field.ordinality limit 1
$$;
grant execute on routine mesh.field_holding(text,text) to public;

create or replace function mesh.find_flow(key text, plain uuid, kind bytea, is_entry boolean, is_continued boolean) returns uuid
language plpgsql stable set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
#variable_conflict use_variable
declare
    own      constant uuid := mesh.with_kind(plain, kind);
    anywhere constant bytea := decode('000000', 'hex');
    seen     uuid[];
    keeps_id boolean;
    fitting  uuid[];
begin
    select array_agg(distinct f.flow_id), bool_or(f.keeps_id) into seen, keeps_id
    from mesh.flow f where f.flow_id between mesh.first_namesake(plain) and mesh.last_namesake(plain);
    if keeps_id then
        return plain;
    elsif is_entry and not is_continued or own = any (seen) then
        return own;
    end if;
    -- One service may call `id` what another calls `order_id`.
    fitting := array(select id from unnest(seen) as id
                     where substr(uuid_send(id), 11, 3) = substr(kind, 1, 3)
                       and (is_continued or anywhere in (substr(uuid_send(id), 14), substr(kind, 4))));
    if cardinality(fitting) = 1 then
        return fitting[1];
    elsif plain = any (seen) or exists (select from mesh.key_version k where k.partition_key = key and k.predates_kinds) then
        return plain;
    elsif is_continued then
        return case when seen is null then coalesce(own, plain) when cardinality(seen) = 1 then seen[1] end;
    elsif substr(kind, 4) <> anywhere and not exists (select from mesh.entry_kind e where e.kind = kind) then
        -- Nothing says what this key is, and no flow begins with such an event. So it follows an entry event of its service.
        fitting := array(select id from unnest(seen) as id
                         where substr(uuid_send(id), 11) in (select e.kind from mesh.entry_kind e));
    end if;
    return case when cardinality(fitting) = 1 then fitting[1] else own end;
end
$$;
grant execute on routine mesh.find_flow(text,uuid,bytea,boolean,boolean) to public;

create or replace function mesh.continued_flow(name text, kind bytea) returns uuid language plpgsql stable
set search_path = pg_catalog, pg_temp as $$
declare
    key  constant text := substr(name, strpos(name, ' ') + 1);
    noun constant text := case when key <> name then split_part(name, ' ', 1) end;
begin
    if name is null then
        return null;
    end if;
    return coalesce(mesh.parse_uuid(key),
                    mesh.find_flow(key, mesh.flow_id(key), coalesce(mesh.kind(mesh.noun_of(noun), null), kind), false, true));
end
$$;
grant execute on routine mesh.continued_flow(text,bytea) to public;

create or replace function mesh.remember_flow(flow uuid, context jsonb) returns void language plpgsql
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
#variable_conflict use_variable
begin
    insert into mesh.flow (flow_id, context) select flow, context
    where not exists (select from mesh.flow f where f.flow_id = flow and (context is null or f.context @> context));
end
$$;
grant execute on routine mesh.remember_flow(uuid,jsonb) to public;

create or replace function mesh.remember_delivery(ticket jsonb) returns void language plpgsql as $$
declare
    context constant jsonb := nullif((ticket -> 'inherited') - 'ce-duetime', '{}');
begin
    if context is not null or substr(ticket ->> 'flow', 15, 1) = '5' and ticket ->> 'flow' <> ticket ->> 'key' then
        perform mesh.remember_flow((ticket ->> 'flow')::uuid, context);
    end if;
end
$$;
grant execute on routine mesh.remember_delivery(jsonb) to public;

create or replace function mesh.header_flow(headers text) returns uuid language sql immutable
return left(split_part(headers, '["ce-correlationid","', 2), 36)::uuid;
grant execute on routine mesh.header_flow(text) to public;

create or replace function mesh.header_context(headers text) returns jsonb language plpgsql stable as $$
begin
    if strpos(headers, '["ce-ctx') = 0 then
        return null;
    end if;
    return (select jsonb_object_agg(pair ->> 0, pair ->> 1) from json_array_elements(headers::json) as pair
            where starts_with(pair ->> 0, 'ce-ctx'));
end
$$;
grant execute on routine mesh.header_context(text) to public;

create or replace function mesh.with_flow_context(headers text, flow uuid) returns text language plpgsql stable
set search_path = pg_catalog, pg_temp set enable_seqscan = off as $$
declare
    own   constant jsonb := coalesce(mesh.header_context(headers), '{}');
    added jsonb;
begin
    select jsonb_object_agg(agreed.name, agreed.value) into added
    from (select c.key, min(c.value) from mesh.flow f, jsonb_each_text(f.context) c
          where f.flow_id = flow and not own ? c.key
            -- A context that contradicts the request's own may be another tenant's.
            and not exists (select from jsonb_each_text(own) o where o.value <> f.context ->> o.key)
          group by c.key having count(distinct c.value) = 1) as agreed (name, value);
    if added is null then
        return headers;
    elsif not (select c.is_valid from mesh.context_headers(own || added, null, false) c) then
        perform mesh.refuse('with that of its flow, the context would have more than 8 values, or 512 bytes of names and values');
    end if;
    return left(headers, -1) || ',' || substr(array_to_json((select c.headers from mesh.context_headers(added, null, false) c))::text, 2);
end
$$;
grant execute on routine mesh.with_flow_context(text,uuid) to public;

create or replace function mesh.join_flow(headers text, event_type text, key text, body text, how text, continues text,
                                          key_field text, is_entry boolean)
returns text language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    staged  constant uuid := mesh.header_flow(headers);
    is_uuid constant boolean := mesh.parse_uuid(key) is not null;
    kind    bytea;
    flow    uuid := staged;
begin
    if not is_uuid and (how <> 'reaction' or is_entry) then
        kind := mesh.kind_of_key(event_type, coalesce(key_field, mesh.field_holding(body, key)), is_entry);
    end if;
    if how = 'reaction' and is_entry then
        return mesh.with_flow_of_entry(headers, key, kind);
    elsif how = 'request' and continues is not null then
        flow := mesh.continued_flow(continues, case when continues = key then kind
                                                    else mesh.kind(mesh.noun_of(mesh.field_holding(body, continues)), null) end);
        if flow is null then
            perform mesh.refuse(format('several flows have the key %L: say which one is continued, as in %L', continues, 'order ' || continues));
        end if;
    elsif kind is not null then
        flow := mesh.find_flow(key, staged, kind, is_entry or how = 'start', false);
        if is_entry then
            perform mesh.remember_entry(kind);
        end if;
    end if;
    headers := replace(headers, '["ce-correlationid","' || staged, '["ce-correlationid","' || flow);
    if how = 'request' and (continues is not null or not is_entry) then
        headers := mesh.with_flow_context(headers, flow);
    end if;
    if flow <> staged or kind is not null or strpos(headers, '["ce-ctx') > 0 then
        perform mesh.remember_flow(flow, mesh.header_context(headers));
    end if;
    return case when how = 'reaction' then headers else mesh.with_starter(headers, flow, continues) end;
end
$$;
grant execute on routine mesh.join_flow(text,text,text,text,text,text,text,boolean) to public;

create or replace function mesh.join_effect(headers text, ticket jsonb, sent mesh.sent_effect) returns text language plpgsql as $$
declare
    how       constant text := case when sent.starts_flow then 'start' when ticket ? 'root' then 'request' else 'reaction' end;
    continues constant text := case when ticket ? 'root' then coalesce(ticket ->> 'continues', ticket ->> 'flow') end;
begin
    if how = 'reaction' and sent.is_entry is not true and sent.context is null then
        return headers;
    end if;
    return mesh.join_flow(headers, sent.type, sent.key, sent.data::text, how, continues, sent.key_field, coalesce(sent.is_entry, false));
end
$$;
grant execute on routine mesh.join_effect(text,jsonb,mesh.sent_effect) to public;

create or replace function mesh.remember_entry(kind bytea) returns void language sql as $$
    insert into mesh.entry_kind (kind) select remember_entry.kind
    where not exists (select from mesh.entry_kind e where e.kind = remember_entry.kind)
$$;
grant execute on routine mesh.remember_entry(bytea) to public;

create or replace function mesh.with_flow_of_entry(headers text, key text, kind bytea) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    plain constant uuid := mesh.flow_id(key);
    flow  constant uuid := coalesce(mesh.with_kind(plain, kind), plain);
    cause constant uuid := mesh.header_flow(headers);
begin
    if mesh.first_namesake(cause) = mesh.first_namesake(plain) then
        return headers;
    elsif kind is not null then
        perform mesh.remember_entry(kind);
        headers := left(headers, -1) || ',["ce-keyflow","' || flow || '"]]';
    end if;
    if kind is not null or strpos(headers, '["ce-ctx') > 0 then
        perform mesh.remember_flow(flow, mesh.header_context(headers));
    end if;
    return headers;
end
$$;
grant execute on routine mesh.with_flow_of_entry(text,text,bytea) to public;

create or replace function mesh.with_starter(headers text, flow uuid, continues text) returns text language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    staged  constant uuid := nullif(left(split_part(headers, '["ce-startedby","', 2), 36), '');
    starter uuid := nullif(current_setting('mesh.request_flow', true), '');
    setting text;
begin
    if strpos(headers, '["ce-causationid"') = 0 then
        setting := set_config('mesh.request_flow', flow::text, true);
    end if;
    if staged is null then
        return headers;
    elsif continues is not null then
        starter := mesh.continued_flow(continues, null);
    elsif strpos(headers, '["mesh-hops","1"]') = 0 or mesh.first_namesake(starter) <> mesh.first_namesake(staged) then
        starter := null;
    end if;
    return replace(headers, '["ce-startedby","' || staged, '["ce-startedby","' || coalesce(starter, staged));
end
$$;
grant execute on routine mesh.with_starter(text,uuid,text) to public;

create or replace function mesh.store_rows(event_id uuid, handler text, finding jsonb, published text) returns void language plpgsql as $$
declare
    by_table jsonb := case when published is null then finding -> 'by_table' else mesh.add_writes(finding, published) end;
    events   jsonb := coalesce(published::jsonb, '[]');
begin
    -- The handler may have switched to a role of its own.
    if by_table <> '{}' and has_table_privilege('mesh.found_rows', 'update') then
        -- The input of a delivery is an event. That of a request is not, and its secrets are stored nowhere.
        if published is null or exists (select from mesh.inbox i where i.event_id = store_rows.event_id and i.subscriber = handler) then
            events := events || (finding -> 'input');
        end if;
        by_table := (select jsonb_object_agg(key, mesh.without_secrets(value, null, events)) from jsonb_each(by_table));
        insert into mesh.found_rows as stored (event_id, handler, tables, snapshot_start, snapshot_end, started_at)
        values (event_id, handler, by_table::text, (finding ->> 'snapshot')::pg_snapshot,
                case when published is not null then pg_current_snapshot() end, (finding ->> 'at')::timestamptz)
        on conflict on constraint found_rows_pkey do update
        set tables = excluded.tables, transaction_id = excluded.transaction_id, snapshot_start = excluded.snapshot_start,
            snapshot_end = excluded.snapshot_end, started_at = excluded.started_at, recorded_at = excluded.recorded_at
        where stored.snapshot_end is null;
    end if;
end
$$;

create or replace function mesh.select_rows(relation regclass, keys jsonb) returns table (content json, writer xid) language plpgsql stable strict
set timezone = 'UTC' as $$
declare
    most       constant integer := 1000;
    conditions text;
    missing    text;
    selected   integer;
    json_nulls text;
    as_json    text := 'to_json(t.*)';
begin
    select string_agg(format('%I = any (array(select jsonb_array_elements_text($1 -> %L))::%s[])', name, name, format_type(atttypid, -1)),
                      ' and '),
           min(name) filter (where atttypid is null)
    into conditions, missing
    from jsonb_object_keys(keys) as name left join pg_attribute on attrelid = relation and attname = name::name;
    if missing is not null then
        raise 'it has no column %', missing;
    end if;
    select string_agg(format('case when to_jsonb(t.%I) = %L then %L::jsonb else %L end',
                             attname, 'null', jsonb_build_object(attname, '{"mesh.json": null}'::jsonb), '{}'), ' || ')
    into json_nulls
    from pg_attribute where attrelid = relation and atttypid in ('json'::regtype, 'jsonb'::regtype) and not attnotnull and not attisdropped;
    if json_nulls is not null then
        as_json := format('case when %1$s = ''{}'' then to_json(t.*) else (to_jsonb(t.*) || %1$s)::json end', json_nulls);
    end if;
    return query execute format('select %s, t.xmin from %s t where %s limit %s', as_json, relation, coalesce(conditions, 'true'), most + 1)
        using keys;
    get diagnostics selected = row_count;
    if selected > most then
        raise 'the flow has more than % of its rows: select them with a key', most;
    end if;
end
$$;

create or replace function mesh.waits_or_overtakes(subscriber text, key text, event_id uuid) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
#variable_conflict use_variable
begin
    if (mesh.obstacle(subscriber, key, event_id)).behind is not null then
        return true;
    end if;
    if not exists (select from mesh.inbox i where i.event_id = event_id and i.subscriber = subscriber) then
        perform mesh.overtake(subscriber, key, event_id, null);
    end if;
    return false;
end
$$;
grant execute on routine mesh.waits_or_overtakes(text,text,uuid) to public;

create or replace function mesh.overtake_by_letter() returns trigger language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    perform mesh.overtake(old.subscriber, old.partition_key, old.event_id, old.stream_sequence);
    return null;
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
        where not s.keeps_key_order and s.name <> '' and strpos(s.name, '@') = 0
          and exists (select from mesh.subscriber own where own.name = subscriber and own.keeps_key_order)
    loop
        for letter in
            select d.id, d.overtaken_by from mesh.dead_letter d
            where d.subscriber = other and d.partition_key = key and d.state <> 'discarded' and d.reason <> 'diverged'
              and d.stream_sequence < coalesce(stream_sequence, 9223372036854775807) and d.event_id <> event_id
            order by d.stream_sequence desc, d.id desc
        loop
            -- The ones before it were marked with it, so a long backlog is not read again.
            exit when letter.overtaken_by is not null;
            -- A subscriber that has opted out may be running it, and must hold up nobody.
            update mesh.dead_letter d set overtaken_by = event_id
            where d.id = (select l.id from mesh.dead_letter l where l.id = letter.id for update skip locked);
        end loop;
    end loop;
end
$$;
grant execute on routine mesh.overtake(text,text,uuid,bigint) to public;

create or replace function mesh.claim_all(deliveries text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    list       constant jsonb := case when starts_with(deliveries, '["{') then deliveries::jsonb end;
    line       constant text := case when jsonb_array_length(list) = 1 then list ->> 0 end;
    ticket     constant jsonb := line;
    own_name   constant text := ticket ->> 'subscriber';
    occurrence constant text := ticket ->> 'occurrence';
    setting    text;
begin
    if own_name is not null and occurrence is not null and ticket -> 'attempt' = '1'
       and not ticket ?| '{letter,reset,rebuild,redo,rehearsal,batch}'
       and ticket ->> 'server' = extract(epoch from pg_postmaster_start_time())::text
       and (not ticket ? 'incarnation' or ticket ->> 'incarnation' = mesh.incarnation()) then
        insert into mesh.inbox (event_id, subscriber, content)
        select occurrence::uuid, own_name, (ticket ->> 'content')::bigint
        where not exists (select from mesh.must_wait(own_name, ticket ->> 'key', occurrence::uuid))
          and not exists (select from mesh.subscriber s where s.name = own_name and s.paused_at is not null)
        on conflict do nothing;
        if found then
            setting := mesh.await_apply();
            setting := mesh.remember_delivery(ticket);
            setting := set_config('mesh.deliveries', set_config('mesh.delivery', line, true), true);
            if current_setting('idle_in_transaction_session_timeout') = '0' then
                setting := set_config('idle_in_transaction_session_timeout', ticket ->> 'timeout_ms', true);
            end if;
            return concat('[{"seed":"', mesh.seed_of(ticket), '"',
                          case when ticket ? 'step' then ',"saga":' || mesh.lock_ordinary(ticket -> 'step') end, '}]');
        end if;
    end if;
    return mesh.claim_general(deliveries);
end
$$;
comment on function mesh.claim_all is 'Claims the deliveries of one request of the sidecar, in the transaction of the caller';

create or replace function mesh.lock_ordinary(step jsonb) returns text language plpgsql as $$
declare
    locked constant mesh.saga_state := mesh.lock_saga_row(step ->> 'saga', step ->> 'key');
begin
    return json_build_object('key', locked.key, 'state', locked.state, 'version', locked.version);
end
$$;

create or replace function mesh.apply(work text) returns text language plpgsql as $$
declare
    answer constant text := mesh.apply_ordinary(work);
begin
    if answer is not null then
        return answer;
    end if;
    set constraints all immediate;
    return pg_catalog.json_build_object('commit', false, 'answer', pg_catalog.json_build_object(
        'events', mesh.finish_rehearsal(pg_catalog.current_setting('mesh.delivery')::pg_catalog.jsonb)));
end
$$;
comment on function mesh.apply is 'Publishes, schedules and cancels for the claimed deliveries or request, and stores the reply';

create or replace function mesh.apply_ordinary(work text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan as $$
declare
    line    constant text := current_setting('mesh.delivery', true);
    ticket  constant jsonb := case when starts_with(line, '{') and not mesh.has_bad_escape(work) then line::jsonb end;
    lists   constant json := case when not ticket ?| '{outer,redo,rehearsal}' then work::json -> 'effects' end;
    list    constant json := case when lists -> 1 is null then lists -> 0 end;
    event   uuid;
    guard   refcursor := 'mesh_awaits_apply';
    setting text;
begin
    if json_typeof(list) = 'array' and list -> 1 is null
       and (ticket ? 'root' and not ticket ? 'id' or line = current_setting('mesh.deliveries', true)) then
        if list -> 0 is not null then
            event := mesh.publish_ordinary(ticket, list -> 0);
            if event is null then
                return mesh.apply_general(work);
            end if;
        end if;
        if ticket ? 'root' then
            setting := mesh.finish_request(ticket, work::json -> 'reply', event);
        else
            setting := set_config('mesh.deliveries', '', true);
        end if;
        close guard;
        return '{"commit":true}';
    end if;
    return mesh.apply_general(work);
end
$$;
grant execute on routine mesh.apply_ordinary(text) to public;

create or replace function mesh.publish_ordinary(ticket jsonb, effect json) returns uuid language plpgsql as $$
declare
    sent        constant mesh.sent_effect := json_populate_record(null::mesh.sent_effect,
                                                                  case when json_typeof(effect) = 'object' then effect end);
    revision    constant integer := coalesce(sent.revision, 1);
    service     constant text := ticket ->> 'service';
    emitter     text := ticket ->> 'emitter';
    handler     constant text := split_part(emitter, '@', 1);
    root        constant uuid := ticket ->> 'root';
    caused_by   constant uuid := ticket ->> 'id';
    flow        uuid := ticket ->> 'flow';
    traceparent constant text := ticket ->> 'traceparent';
    hops        integer := 0;
    occurrence  uuid;
    id          uuid;
    more        text[];
    headers     text;
    setting     text;
begin
    if (sent."do" = 'publish' and num_nonnulls(sent.older, sent.context, sent.delay_ms, sent.due_at) = 0 and sent.starts_flow is not true
        and not ticket ?| '{inherited,gave_up}' and coalesce(current_setting('mesh.context', true), '') = ''
        and current_setting('transaction_isolation') = 'read committed'
        and mesh.event_problem(ticket, service, sent.type, sent.key, sent.data, emitter, revision) is null
        and mesh.declaration_problem(sent.type, case when root is not null then handler end, sent.data) is null) is not true then
        return null;
    elsif root is null then
        hops := (ticket ->> 'hops')::integer + 1;
    else
        flow := coalesce(flow, mesh.flow_id(sent.key));
    end if;
    perform from mesh.held_event limit 1;
    if found or (hops <= 32 and flow <> '00000000-0000-0000-0000-000000000000') is not true then
        return null;
    end if;

    -- A request's first event is counted too, although it has the request's own id.
    occurrence := coalesce(root, (ticket ->> 'occurrence')::uuid);
    occurrence := mesh.next_occurrence(occurrence, concat(service, '/', handler));
    occurrence := coalesce(root, occurrence);
    id := mesh.version_id(occurrence, substr(split_part(sent.type, '.', 3), 2)::integer);
    emitter := concat(service, '/', emitter, case when emitter = handler then '@0' end);
    if root is not null then
        more := case when ticket ? 'digest' then array[['ce-requestdigest', ticket ->> 'digest']] end;
        setting := set_config('mesh.delivery', (ticket || jsonb_build_object('id', id))::text, true);
    end if;
    headers := mesh.spell_headers(id, occurrence, sent.type, revision, sent.key, flow, emitter, hops, caused_by, traceparent, more);
    if root is not null or sent.is_entry then
        headers := mesh.join_effect(headers, ticket, sent);
    end if;
    return mesh.insert_event(id, sent.type, sent.key, mesh.bucket(sent.key), headers, sent.data::text);
end
$$;

create or replace function mesh.apply_step(work text, outcome text) returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
declare
    ticket      constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    applied     constant text := mesh.apply_ordinary(work);
    saga_name   constant text := ticket #>> '{step,saga}';
    own_key     constant text := outcome::json ->> 'key';
    new_state   constant json := outcome::json -> 'state';
    has_ended   constant boolean := outcome::json ->> 'ended';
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
            set state = new_state, version = (outcome::json ->> 'version')::integer, steps = s.steps + 1, keyed_by_field = fields,
                quiet_from = case when has_ended then now() end
            where s.saga = saga_name and s.key = own_key;
            return applied;
        end if;
    end if;
    perform mesh.save_sagas(array[mesh.claimed_step()], array[outcome::json]);
    return applied;
end
$$;
comment on function mesh.apply_step is 'Applies the effects of the claimed step, and stores the state that it has left';

create or replace function mesh.why_not_plain() returns text language plpgsql
set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    fingerprint text;
    reason      text;
begin
    -- Such a snapshot would hide a migration from `mesh.confirm_plain_schema`, and one conflict would repeat all members.
    if mesh.has_one_snapshot() then
        return 'its isolation level is ' || current_setting('transaction_isolation');
    end if;
    if pg_my_temp_schema() <> 0 then
        select format('its connection has the temporary table %s, which a commit may empty', objid::regclass) into reason
        from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid = pg_my_temp_schema() and classid = 'pg_class'::regclass
        limit 1;
        if found then
            return reason;
        end if;
    end if;

    -- Every change of a row gives it another `xmin`.
    fingerprint := hash_array_extended(array(
        select xmin from pg_proc where oid >= 16384
        union all select xmin from pg_trigger where not tgisinternal
        union all select xmin from pg_attrdef
        union all select xmin from pg_constraint where contype = 'c'
        union all select xmin from pg_type where oid >= 16384 and typtype = 'd'
        union all select xmin from pg_policy
        union all select xmin from pg_rewrite where oid >= 16384
        union all select xmin from pg_foreign_table), 0);
    if fingerprint = current_setting('mesh.plain_schema', true) then
        return null;
    end if;
    reason := coalesce(mesh.why_no_plain_functions(), mesh.why_no_plain_tables());
    if reason is null then
        fingerprint := set_config('mesh.plain_schema', fingerprint, false);
    end if;
    return reason;
end
$$;
comment on function mesh.why_not_plain is 'Null if handlers may share this transaction, and otherwise the reason why each runs alone';
grant execute on routine mesh.why_not_plain() to public;

create or replace function mesh.confirm_plain_schema() returns void language plpgsql as $$
declare
    reason constant text := mesh.why_not_plain();
begin
    if reason is not null then
        raise 'the members of this shared transaction have to run alone: %', reason using errcode = 'object_not_in_prerequisite_state';
    end if;
end
$$;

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
                          mesh.why_no_plain_words(pg_get_expr(p.proargdefaults, 0)))
        end offset 0) as _ (reason)
        -- A procedure needs `call`, and an event trigger a change of the schema. Neither is plain.
        where p.oid >= 16384 and p.pronamespace <> 'mesh'::regnamespace and p.prokind <> 'p' and p.prorettype <> 'event_trigger'::regtype
          and (p.prorettype <> 'trigger'::regtype or p.oid in (select tgfoid from pg_trigger where not tgisinternal))
          and not pg_is_other_temp_schema(p.pronamespace) and reason is not null
        limit 1);
end
$$;
grant execute on routine mesh.why_no_plain_functions() to public;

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
                        when tgqual is not null or tgfoid < 16384 then mesh.why_no_plain_words(pg_get_triggerdef(oid)) end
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
                        else mesh.why_no_plain_words(pg_get_ruledef(oid)) end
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
grant execute on routine mesh.why_no_plain_tables() to public;

create or replace function mesh.why_no_plain_body(body text) returns text language plpgsql immutable as $$
declare
    quoted   constant text := $re$'[^']*'|"[^"]*"$re$;
    inside   constant text := '(?:[^*]|[*]+[^*/])*';
    code     constant text := regexp_replace(lower(body collate "C"), format(E'(%s)|--[^\n\r]*|/[*]%s[*]+/', quoted, inside), E'\\1 ', 'g');
    unquoted constant text := regexp_replace(code, quoted, '""', 'g');
    -- What follows the word tells a command from a variable or a column of that name.
    command  constant text := substring(unquoted from
        E'(?:^|;|>>|\\m(?:begin|atomic|then|else|loop))\\s*\\m(alter|call|copy|create|deallocate|discard|do|drop|explain|listen|load|lock|'
        'notify|open|prepare|refresh|reset|set|show|truncate|unlisten)\\M(?!\\s*(?:[:=.,)[]|(?:nothing|end|else|when)\\M))');
begin
    return case
        when unquoted ~ E'\\mexception\\s+when\\M' then 'can catch an error'
        when unquoted ~ E'\\mexecute\\M' then 'runs a query from a string'
        when unquoted ~ E'\\m(ref)?cursor\\M' or command in ('set', 'reset', 'discard', 'open') then 'can change the session'
        when command in ('notify', 'listen', 'unlisten') then 'waits for the commit'
        when command is not null then 'does more than read and write rows'
        when unquoted ~ E'[$]([^[:space:]$0-9][^[:space:]$]*)?[$]' or strpos(body, E'\\''') > 0 or body ~ format('/[*]%s/[*]', inside)
            then 'has quotes or comments that cannot be read'
        else mesh.why_no_plain_words(code)
    end;
end
$$;
grant execute on routine mesh.why_no_plain_body(text) to public;

create or replace function mesh.why_no_plain_words(code text) returns text language plpgsql immutable strict as $$
declare
    rest constant text := regexp_replace(lower(code collate "C"),
        E'\\m(pg_(catalog|advisory_xact_lock(_shared)?|backend_pid|column_size|get_serial_sequence|sleep|typeof)'
        '|mesh[.](read_saga|find_rows|record_rows|original_time))\\M', ' ', 'g');
begin
    return case
        when rest ~ E'\\m(set_config|set_limit|setseed|isn_weak|lo_open|dblink\\w*|pg_settings|pg_temp\\w*)\\M'
          or rest ~ E'\\minto\\s*(--|/[*]|\\m(temp|temporary|local|global)\\M)' then 'can change the session'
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
grant execute on routine mesh.why_no_plain_words(text) to public;

create or replace function mesh.insert_staged(events mesh.staged[]) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    first    constant mesh.staged := events[1];
    versions jsonb;
    locking  text;
begin
    -- Above read committed, a key cannot be locked once another transaction has published under it since the snapshot. PostgreSQL's
    -- error names neither the key nor the remedy. Catching it takes a subtransaction, which read committed is spared.
    if mesh.has_one_snapshot() then
        begin
            for locking in select distinct e.key from unnest(events) e order by e.key loop
                insert into mesh.key_version as k (partition_key, version) values (locking, 0)
                on conflict (partition_key) do update set version = k.version;
            end loop;
        exception when serialization_failure then
            raise serialization_failure using message = format(
                '%s, while publishing under the key %L at the isolation level %s: run the transaction again, '
                'or begin it in read committed and lock the rows that it decides on',
                sqlerrm, locking, current_setting('transaction_isolation'));
        end;
    end if;
    if cardinality(events) = 1 then
        perform mesh.insert_event(first.id, first.event_type, first.key, first.bucket, first.headers, first.body);
        return;
    end if;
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
grant execute on routine mesh.build_suffix(text,text) to public;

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
grant execute on routine mesh.claim_scoped_key(text,text,bytea,text,text) to public;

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
grant execute on routine mesh.confirm_new_key(text,text,text) to public;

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

create or replace function mesh.lock_sagas(tickets jsonb[]) returns json language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    saga   text;
    keys   text[] := '{}';
    taken  text[] := '{}';
    states json[] := '{}';
    locked record;
begin
    for place in 1 .. coalesce(cardinality(tickets), 0) loop
        saga := coalesce(saga, tickets[place] -> 'step' ->> 'saga');
        keys[place] := tickets[place] -> 'step' ->> 'key';
        states[place] := null;
    end loop;
    for locked in select * from mesh.lock_saga_rows(saga, keys) loop
        if locked.key = any (taken) then
            raise cardinality_violation using message = format('saga %s, key %s: a batch has two steps for this state', saga, locked.key);
        end if;
        taken := array_append(taken, locked.key);
        states[locked.place] := json_build_object('key', locked.key, 'state', locked.state, 'version', locked.version);
    end loop;
    return array_to_json(states);
end
$$;

create or replace function mesh.lock_saga_rows(saga text, keys text[])
returns table (place integer, key text, state json, version integer, steps bigint) language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan set enable_seqscan = off as $$
begin
    return query
    select asked.place::integer, locked.key, locked.state, locked.version, locked.steps
    from (select * from unnest(keys) with ordinality as k (key, place) where k.key is not null
          order by lower(k.key collate "C"), k.key collate "C" offset 0) as asked,
         mesh.lock_saga_row(saga, asked.key) as locked;
end
$$;
grant execute on routine mesh.lock_saga_rows(text,text[]) to public;

create or replace function mesh.lock_saga_row(saga_name text, asked text) returns mesh.saga_state language plpgsql as $$
declare
    spellings constant text[] := mesh.spellings(asked);
    own_key   text := asked;
    locked    mesh.saga_state;
    nothing   text;
begin
    if cardinality(spellings) > 1 then
        -- Two first steps that spell a UUID differently would otherwise create a row each.
        nothing := pg_advisory_xact_lock(mesh.saga_lock(saga_name, spellings[2]));
        select s.key into own_key from mesh.saga_state s where s.saga = saga_name and s.key = any (spellings)
        order by s.key <> asked limit 1;
        if not found then
            -- No other spelling would find a key in mixed case.
            own_key := case when asked = spellings[3] then asked else spellings[2] end;
            if mesh.has_one_snapshot() then
                insert into mesh.saga_state (saga, key) select saga_name, unnest(spellings) on conflict do nothing;
                delete from mesh.saga_state s where s.saga = saga_name and s.key = any (spellings);
            end if;
        end if;
    end if;
    insert into mesh.saga_state as s (saga, key) values (saga_name, own_key)
    on conflict (saga, key) do update set steps = s.steps
    returning s.* into locked;
    return locked;
end
$$;
grant execute on routine mesh.lock_saga_row(text,text) to public;

create or replace function mesh.save_sagas(tickets jsonb[], sagas json[]) returns void language plpgsql
set search_path = pg_catalog, pg_temp set jit = off set plan_cache_mode = force_generic_plan
set enable_seqscan = off set enable_hashjoin = off set enable_mergejoin = off as $$
declare
    problem text;
begin
    with step as materialized (
        select ticket, saga_left is not null as has_run, n.state as new_state, n.version as new_version, n.ended, s.*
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
        where step.ended and step.quiet_from is null and s.partition_key = any (mesh.spellings(step.key) || (ticket #>> '{step,key}'))
          and ticket #> '{step,subscribers}' ? split_part(split_part(s.emitter, '@', 1), '/', 2) and s.cause_id <> (ticket ->> 'id')::uuid
        returning s.id
    ), saved as (
        update mesh.saga_state s
        set state = new_state, version = new_version, steps = s.steps + 1,
            quiet_from = case when ended then greatest(now(), (
                select max(due_at) from mesh.scheduled
                where partition_key = any (mesh.spellings(s.key)) and id not in (select id from cancelled))) end,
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

create or replace function mesh.letters(name text) returns text language sql immutable
return regexp_replace(lower(name collate "C"), '[^a-z]', '', 'g');
grant execute on routine mesh.letters(text) to public;

create or replace function mesh.names_password(name text) returns boolean language sql immutable
return mesh.letters(name) ~ '(password|passwd|passphrase|pwd)(hash|digest)?$';
grant execute on routine mesh.names_password(text) to public;

create or replace function mesh.names_secret(name text) returns boolean language sql immutable
return mesh.letters(name) ~ 'passw|passphrase|secret|csrf|credential|authorization|(pwd|token|apikey|privatekey|cardnumber|cvv|cvc|otp)(hash|digest)?$'
       and (not (name ~* '[_-](at|id|method|state|status|type)$' or name ~ '(At|Id|Method|State|Status|Type)$')
            or mesh.letters(name) like '%secretid');
grant execute on routine mesh.names_secret(text) to public;

create or replace function mesh.stand_in(secret text) returns text language sql stable
return case when mesh.parse_uuid(secret) is not null then left(encode(sha256(convert_to(secret, 'UTF8')), 'hex'), 32)::uuid::text
            when length(secret) < 16 then repeat('0', length(secret))
            else left(encode(sha256(convert_to(secret, 'UTF8')), 'hex'), length(secret)) end;
grant execute on routine mesh.stand_in(text) to public;

create or replace function mesh.without_secrets(document jsonb, field text, events jsonb) returns jsonb language plpgsql stable as $$
begin
    if jsonb_typeof(document) = 'object' and document <> '{}' then
        return (select jsonb_object_agg(key, mesh.without_secrets(value, coalesce(field, case when mesh.names_secret(key) then key end), events))
                from jsonb_each(document));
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
grant execute on routine mesh.without_secrets(jsonb,text,jsonb) to public;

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
    caused_by := staged.caused_by;
    bucket := staged.bucket;
    headers := mesh.join_flow(staged.headers, event_type, key, body::text,
                              case when ticket ? 'root' or caused_by is null then 'request' else 'reaction' end,
                              ticket ->> 'continues', null, false);
    flow := mesh.header_flow(headers);
end
$$;

create or replace function mesh.stage_effect(place bigint, ticket jsonb, ordinal integer, sent mesh.sent_effect, first_key text)
returns mesh.effect language plpgsql as $$
declare
    context  text;
    delay    interval;
    due      timestamptz;
    staged   record;
    newest   mesh.staged;
    versions mesh.staged[];
begin
    if ticket = 'false' then
        perform mesh.refuse('a delivery that mesh.claim_all has not claimed can have no effects');
    elsif sent.starts_flow and sent."do" <> 'publish' then
        perform mesh.refuse('only `publish` can have `starts_flow`');
    elsif sent."do" = 'cancel' then
        return row(place, sent."do", sent.event, sent.key, null, null, null, null, null, true)::mesh.effect;
    elsif sent."do" = 'publish' and num_nonnulls(sent.delay_ms, sent.due_at) = 0 then
        due := null;
    elsif sent."do" = 'schedule' and num_nonnulls(sent.delay_ms, sent.due_at) = 1
          and coalesce(sent.delay_ms between 0 and 3e13, sent.due_at between '0001-01-01Z' and '9999-12-31Z') then
        delay := make_interval(secs => sent.delay_ms / 1000);
        -- When a lost delivery is repeated, a delay counts from its original time.
        due := coalesce(sent.due_at, coalesce((ticket #>> '{redo,time}')::timestamptz, clock_timestamp()) + delay);
    else
        perform mesh.refuse('an effect is `publish`, `cancel`, or `schedule` with a `delay_ms` from 0 or a `due_at`');
    end if;

    if sent.context is not null then
        context := coalesce(current_setting('mesh.context', true), '');
        perform mesh.set_context(added.key, added.value) from jsonb_each_text(sent.context) as added;
    end if;
    staged := mesh.stage_under(ticket, ordinal, sent.type, sent.key, sent.data, null, 'sql', coalesce(sent.revision, 1), sent.due_at, delay);
    if sent.context is not null then
        context := set_config('mesh.context', context, true);
    end if;

    newest := row(staged.id, sent.type, sent.key, staged.bucket, staged.headers, sent.data::text)::mesh.staged;
    if sent.starts_flow then
        -- A request that continues no flow is in that of its first event.
        newest.headers := mesh.in_own_flow(newest.headers, sent.key, coalesce((ticket ->> 'flow')::uuid, mesh.flow_id(first_key)));
    end if;
    newest.headers := mesh.join_effect(newest.headers, ticket, sent);
    if sent.older is not null then
        versions := array(select mesh.older_version(ticket, newest, older) from json_array_elements(sent.older) as older);
    end if;
    return row(place, sent."do", split_part(sent.type, '.', 1) || '.' || split_part(sent.type, '.', 2), sent.key, versions || newest,
               due, mesh.header_flow(newest.headers), staged.caused_by, staged.emitter, true)::mesh.effect;
end
$$;
comment on function mesh.stage_effect is 'Checks one effect of a library, and gives each version of its event an id and headers';

create or replace function mesh.stage_effects(tickets jsonb[], members json[]) returns mesh.effect[] language plpgsql as $$
declare
    is_declared constant boolean := exists (select from mesh.declaration where paused_until is null or paused_until < now());
    listed      record;
    place       bigint;
    ticket      jsonb;
    ordinal     integer;
    first_event mesh.staged;
    -- The emitter and the type that were last found in the declarations.
    declared    text[];
    effect      mesh.effect;
    effects     mesh.effect[] := '{}';
begin
    for listed in
        select member.place, outcome.flow, unnest(outcome.effects) as sent
        from unnest(members) with ordinality as member (json, place),
             json_to_record(member.json) as outcome (flow text, effects mesh.sent_effect[])
    loop
        if place is distinct from listed.place then
            place := listed.place;
            ticket := tickets[place];
            ordinal := 0;
            first_event := null;
            if listed.flow is not null and ticket ? 'root' then
                ticket := ticket || jsonb_build_object('flow', mesh.flow_id(listed.flow), 'continues', listed.flow);
            end if;
        elsif first_event.id is not null and not ticket ? 'id' then
            -- A request's first event causes the later ones.
            ticket := ticket || jsonb_build_object('id', first_event.id);
        end if;

        effect := mesh.stage_effect(place, ticket, ordinal, listed.sent, first_event.key);
        if effect.action = 'cancel' then
            effect.is_valid := effect.event collate "C" ~ '^[a-z0-9_]+[.][a-z0-9_]+$' and mesh.is_header_token(effect.key)
                and (not is_declared or exists (select from mesh.declared_event where starts_with(event_type, effect.event || '.')));
        else
            ordinal := ordinal + 1;
            if is_declared and ticket ? 'root' and declared is distinct from array[ticket ->> 'subscriber', (listed.sent).type] then
                effect.is_valid := exists (select from mesh.declared_event
                                           where event_type = (listed.sent).type and ticket ->> 'subscriber' = any (emitters));
                declared := case when effect.is_valid then array[ticket ->> 'subscriber', (listed.sent).type] end;
            end if;
        end if;
        if effect.action = 'publish' and first_event.id is null then
            first_event := effect.versions[cardinality(effect.versions)];
        end if;
        effects := array_append(effects, effect);
    end loop;
    return effects;
end
$$;
comment on function mesh.stage_effects is 'Stages the effects of all members of a batch, in their order';

create or replace function mesh.older_version(ticket jsonb, newest mesh.staged, older json) returns mesh.staged language plpgsql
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
                      mesh.declaration_problem(version.event_type, case when ticket ? 'root' then ticket ->> 'subscriber' end,
                                               version.body::json))
    end;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;
    version.id := mesh.version_id(occurrence, major);
    select array_to_json(array_agg(array[pair ->> 0, case pair ->> 0
               when 'ce-id' then version.id::text when 'ce-type' then version.event_type
               when 'ce-dataschema' then format('urn:mesh:schema:%s:%s:%s', event, major, revision) else pair ->> 1 end] order by place))
    into version.headers from json_array_elements(newest.headers::json) with ordinality as _ (pair, place);
    return version;
end
$$;

create or replace function mesh.event_problem(ticket jsonb, service text, event_type text, key text, body json, emitter text, revision integer)
returns text language plpgsql stable as $$
declare
    domain    constant text := split_part(event_type, '.', 1);
    -- The sidecar has checked the form of the types that a ticket lists. It is null if there is no list.
    is_listed constant boolean := ticket -> 'publishes' ? event_type;
begin
    if service is null then
        return 'this database belongs to no service yet: run `meshctl sidecar SERVICE migrate`';
    elsif ticket = 'false' then
        return 'mesh.claim has returned false in this transaction, so it must do nothing';
    elsif ticket = '"batch"' then
        return 'the transaction has several deliveries, so an event has no one cause: use mesh.apply';
    elsif (is_listed or event_type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
                        and length(domain) <= 32 and length(split_part(event_type, '.', 2)) <= 32) is not true then
        return format('the type %L is not of the form <domain>.<event>.v<major>', event_type);
    elsif domain <> service then
        return format('the service %s cannot publish an event of the domain %s', service, domain);
    elsif not is_listed then
        return format('%s is not in `publishes` of the subscriber %s', event_type, ticket ->> 'subscriber');
    elsif not mesh.is_header_token(key) then
        return format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "; '
                      'key the event by a field that holds the id in hex, or its hash', left(key, 200));
    elsif (emitter collate "C" ~ '^[!#$&-?A-~]+(@[!#$&-~]+)?$' and length(split_part(emitter, '@', 1)) <= 128
           and length(emitter) - strpos(emitter, '@') <= 128) is not true then
        return format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200));
    elsif (revision between 0 and 65535) is not true then
        return format('bad revision %L: it must be 0 to 65535', revision);
    elsif body is null then
        return 'the body is not one JSON object';
    elsif not mesh.is_plain_body(body) then
        return mesh.body_problem(body);
    end if;
    return null;
end
$$;

create or replace function mesh.must_wait(subscriber text, key text, event_id uuid) returns setof boolean language sql stable as $$
    select true
    where exists (select from mesh.rebuild r
                  where r.subscriber = must_wait.subscriber
                    and (r.state in ('resetting', 'feeding') or mesh.has_one_snapshot() and mesh.is_being_rebuilt(r.subscriber)))
       or case when exists (select from mesh.dead_letter d where d.partition_key = key and d.discarded_at is null offset 0)
               then mesh.waits_or_overtakes(subscriber, key, event_id) end
$$;

create or replace function mesh.claim_state(event_id uuid, subscriber text, key text)
returns table (is_settled boolean, is_claimed_alone boolean, content bigint, has_dead_letter boolean) language sql stable as $$
    select claim.*, exists (select from mesh.blocked(subscriber, key, event_id))
    from (select) as delivery
    left join lateral (select i.no_effect is distinct from 'dead_letter', i.is_claimed_alone, i.content from mesh.inbox i
                       where i.event_id = claim_state.event_id and i.subscriber = claim_state.subscriber offset 0) as claim on true
$$;
grant execute on routine mesh.claim_state(uuid,text,text) to public;

create or replace function mesh.delivery_state(event_id uuid, subscriber text, key text)
returns table (is_settled boolean, has_dead_letter boolean) language sql stable as $$
    select is_settled, has_dead_letter from mesh.claim_state(event_id, subscriber, key)
$$;
comment on function mesh.delivery_state is 'Unused, except by a query that is running during the upgrade from 0.5.0';
