-- Claims deliveries in the inbox, so that each has its effect once.
--
-- A ticket is the JSON with which the sidecar describes a delivery. Two settings of the transaction hold what was claimed:
-- `mesh.delivery` is the ticket from which `mesh.stage` takes an event's cause, and `mesh.deliveries` has one ticket a line.

-- The condition of a claim, for the runtime and for programs in other languages. It has a row if a new delivery may not be claimed
-- yet, because its key is blocked or its subscriber is being rebuilt. It returns a set and is declared stable, so that the planner
-- inlines it. Call it only in order to claim: it marks the dead letters that the delivery overtakes.
create or replace function mesh.must_wait(subscriber text, key text, event_id uuid) returns setof boolean language sql stable as $$
    select true
    where exists (select from mesh.rebuild r
                  where r.subscriber = must_wait.subscriber
                    and (r.state in ('resetting', 'feeding') or mesh.has_one_snapshot() and mesh.is_being_rebuilt(r.subscriber)))
       or case when exists (select from mesh.dead_letter d where d.partition_key = key and d.discarded_at is null offset 0)
               then mesh.waits_or_overtakes(subscriber, key, event_id) end
$$;

-- Ask it while or after writing to the inbox, because a rebuild waits only for the transactions that have done so.
create or replace function mesh.is_being_rebuilt(name text) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    -- This writes nothing. It fails if a rebuild has begun since the snapshot, since every read model has its row from the start.
    if mesh.has_one_snapshot() then
        insert into mesh.rebuild select * from mesh.rebuild where subscriber = name on conflict do nothing;
    end if;
    return exists (select from mesh.rebuild where subscriber = name and state in ('resetting', 'feeding'));
end
$$;

-- Whether the transaction runs above `read committed`, so that a statement after a lock misses what the lock's last holder has
-- committed. An insert with `on conflict` does meet such a row, and then fails with a serialization failure.
create or replace function mesh.has_one_snapshot() returns boolean language sql stable
return current_setting('transaction_isolation') in ('repeatable read', 'serializable');

-- The general path of `mesh.claim_all`.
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

-- Writes the claims of one subscriber's tickets, and returns the occurrences that were new. `first_line` is the first ticket as the
-- sidecar has spelled it. It relies on the settings of `mesh.claim_general`.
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

-- The claim of a program without a library, after which `mesh.publish` needs no cause. `delivery` is the attribute of that name in the
-- CloudEvent that the sidecar posts. False is always safe to answer with success: the sidecar acknowledges only what it then finds in
-- the inbox.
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

-- Has `mesh.note_lone_claim` run at the commit, as the query of a held cursor. The cursor stays in the session until its next claim.
-- The update has to be the claim's last write.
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

-- Marks a claim whose transaction has written nothing after it, as in autocommit. If the program then fails, its work may be undone.
-- PostgreSQL numbers the statements of a transaction that write, and a row has that number as `cmin`. So the first update learns
-- whether any statement has written since `mesh.watch_claim` did.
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

-- A program that takes the attribute from the event in SQL, or passes it as JSON, has a JSON string.
create or replace function mesh.claim(delivery anynonarray) returns boolean language sql
as $$select mesh.claim(pg_catalog.to_jsonb(delivery) operator(pg_catalog.#>>) '{}')$$;

-- The claim of a program that consumes from NATS itself. It has no dead letters here, so it never waits.
create or replace function mesh.claim(cause jsonb, subscriber text) returns boolean language plpgsql
set search_path = pg_catalog, pg_temp as $$
begin
    -- A program that inserted its claims itself has recorded the unscoped id.
    insert into mesh.inbox (event_id, subscriber)
    select c.occurrence, claim.subscriber
    from mesh.read_cause(cause) c
    where not exists (select from mesh.inbox i where i.event_id = c.unscoped and i.subscriber = claim.subscriber)
    on conflict do nothing;
    return found;
end
$$;
comment on function mesh.claim(jsonb, text) is 'Records a delivery in the inbox, in the transaction of the caller. False for a duplicate';

-- Claims a dead letter's delivery, for a redrive or a rehearsal.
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

-- Removes a dead letter, so that its delivery can be claimed again. False if it may not run now. The sidecar has checked the key's
-- order; this guards against what an operator or another replica has done since.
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

-- Claims the reset of a read model: the rebuild goes on only if the hooks commit.
create or replace function mesh.claim_reset(reset jsonb) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    update mesh.rebuild
    set state = 'feeding', is_incomplete = true, stream_created = (reset ->> 'stream_created')::timestamptz,
        first_sequence = (reset ->> 'first')::bigint, next_sequence = (reset ->> 'first')::bigint,
        last_sequence = (reset ->> 'last')::bigint, set_aside = 0, error = null
    where reset -> 'subscribers' ? subscriber and run = (reset ->> 'run')::integer and state = 'resetting';
    return found;
end
$$;

-- Tells the sidecar the state of deliveries before and after it posts them. It is volatile, so that a query which has waited for a
-- merge of partitions sees the rows that moved.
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

-- The part of `mesh.look_up_claims` for one delivery, which the planner inlines. `is_settled` is null if the inbox has no row.
create or replace function mesh.claim_state(event_id uuid, subscriber text, key text)
returns table (is_settled boolean, is_claimed_alone boolean, content bigint, has_dead_letter boolean) language sql stable as $$
    select claim.*, exists (select from mesh.blocked(subscriber, key, event_id))
    from (select) as delivery
    left join lateral (select i.no_effect is distinct from 'dead_letter', i.is_claimed_alone, i.content from mesh.inbox i
                       where i.event_id = claim_state.event_id and i.subscriber = claim_state.subscriber offset 0) as claim on true
$$;
