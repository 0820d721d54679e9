-- Finds the dead letter or parked delivery that a later delivery of its key has to wait for, and marks those that it overtakes.

-- Has a row if a new delivery has an obstacle. PostgreSQL inlines this function, so a key without dead letters costs one index
-- lookup.
create or replace function mesh.blocked(subscriber text, key text, event_id uuid) returns setof boolean language sql stable as $$
    select true
    where case when exists (select from mesh.dead_letter d where d.partition_key = key and d.discarded_at is null offset 0)
               then (mesh.obstacle(subscriber, key, event_id)).behind is not null end
$$;

-- The event that a new delivery has to be parked behind, or null. With `is_queued` the delivery joins its key's queue.
create or replace function mesh.obstacle(subscriber text, key text, event_id uuid, out behind uuid, out is_queued boolean)
language plpgsql stable
set search_path = pg_catalog, pg_temp set enable_seqscan = off set enable_bitmapscan = off set jit = off
set plan_cache_mode = force_generic_plan as $$
#variable_conflict use_variable
declare
    own record;
begin
    select d.event_id, d.state = 'parked' and (d.is_queued or d.holds_key) as holds into own
    from mesh.dead_letter d
    where d.subscriber = subscriber and d.partition_key = key and d.state <> 'discarded'
    order by d.stream_sequence desc, d.id desc limit 1;
    if found then
        behind := own.event_id;
        is_queued := own.holds;
        return;
    end if;
    behind := coalesce(
        (select d.event_id from mesh.dead_letter d where d.partition_key = key and d.is_queued and d.state = 'parked'
         order by d.stream_sequence desc, d.id desc limit 1),
        (select d.event_id from mesh.dead_letter d
         where d.partition_key = key and d.holds_key and d.state = 'parked' and d.event_id <> event_id limit 1));
    is_queued := behind is not null;
    if behind is null then
        select e.earlier_event into behind from mesh.earlier_of_key(subscriber, key, event_id, null) e;
    end if;
end
$$;

-- A subscriber's first dead letter or parked delivery of a key. If that is overtaken, the key's order is already lost for this
-- subscriber, so none of its deliveries holds up another subscriber. PostgreSQL inlines this function.
create or replace function mesh.first_waiting(subscriber text, key text)
returns table (id bigint, event_id uuid, stream_sequence bigint, is_overtaken boolean) language sql stable as $$
    select d.id, d.event_id, d.stream_sequence, d.overtaken_by is not null or d.reason = 'overtaken'
    from mesh.dead_letter d
    where d.subscriber = first_waiting.subscriber and d.partition_key = key and d.state <> 'discarded'
    order by d.stream_sequence, d.id limit 1
$$;

-- The first dead letter of another subscriber that a delivery has to wait for, if both subscribers keep the key's order.
-- `stream_sequence` is null for a new delivery, which comes after all that are stored. Deliveries of one event never wait for
-- each other.
--
-- Nor does a lost transaction wait: it had committed, and an earlier dead letter may be waiting for its events.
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

-- Whether a new delivery has an obstacle. If it has none, it is about to be claimed, and overtakes the dead letters of its key.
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

create or replace function mesh.overtake_by_letter() returns trigger language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    perform mesh.overtake(old.subscriber, old.partition_key, old.event_id, old.stream_sequence);
    return null;
end
$$;

-- Marks the earlier dead letters of a key that a delivery does not wait for, because their subscribers are out of the key's order or
-- already overtaken. Unless such a subscriber has opted out, they then wait for a person. `stream_sequence` is null for a new delivery.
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
