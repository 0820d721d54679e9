-- `cargo xtask routines` has generated this migration from migrations/routines.

create or replace function mesh.must_wait(subscriber text, key text, event_id uuid) returns setof boolean language sql stable as $$
    select true
    where exists (select from mesh.blocked(subscriber, key, event_id))
       or exists (select from mesh.rebuild r where r.subscriber = must_wait.subscriber and r.state in ('resetting', 'feeding'))
$$;
grant execute on routine mesh.must_wait(text,text,uuid) to public;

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
    is_paused  boolean;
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
    -- The sidecar has posted such a delivery without asking the database, so the claim makes the sidecar's other checks too.
    if first ? 'incarnation' then
        is_stale := is_stale or first ->> 'incarnation' is distinct from mesh.incarnation();
        is_paused := exists (select from mesh.subscriber s where s.name = first ->> 'subscriber' and s.paused_at is not null);
    end if;

    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    if is_stale or is_paused then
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
            where not exists (select from mesh.must_wait(name, t ->> 'key', (t ->> 'occurrence')::uuid))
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
comment on function mesh.claim_all is 'Claims the deliveries of one request of the sidecar, in the transaction of the caller';

create or replace function mesh.claim(delivery text) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    ticket     constant jsonb := case when starts_with(delivery, '{') then delivery::jsonb end;
    occurrence constant uuid := ticket ->> 'occurrence';
    name       constant text := ticket ->> 'subscriber';
    is_redrive constant boolean := ticket ? 'letter';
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
        if not mesh.reopen_dead_letter(ticket -> 'letter') then
            setting := set_config('mesh.delivery', 'false', true);
            return false;
        end if;
    end if;
    insert into mesh.inbox (event_id, subscriber, content)
    select occurrence, name, (ticket ->> 'content')::bigint
    where is_redrive or not exists (select from mesh.must_wait(name, ticket ->> 'key', occurrence))
    on conflict do nothing;
    if not found then
        setting := set_config('mesh.delivery', 'false', true);
        return false;
    end if;
    if (ticket ->> 'attempt')::bigint > 1 then
        delete from mesh.delivery_attempt where event_id = occurrence and subscriber = name;
    end if;
    -- A program that hangs would otherwise hold the claim, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', ticket ->> 'timeout_ms', true);
    end if;
    return true;
end
$$;
comment on function mesh.claim(text) is 'Claims a delivery of the sidecar, in the transaction of the caller. On false, do nothing';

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
    delete from mesh.inbox where event_id = locked.event_id and subscriber = locked.subscriber and no_effect = 'dead_letter';
    if not found then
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
