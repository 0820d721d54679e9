-- Publishes events, for any language that can call a function in its own transaction.

-- Does what `Tx::publish` does.
--
-- After a rollback of the database, a lost delivery comes to the program again. Publishing an event that is held, with an equal body,
-- settles it and inserts nothing. After a discard its id stays refused, because a person has repaired that transaction.
create or replace function mesh.publish(event_type text, key text, body json, cause jsonb default null, emitter text default 'sql',
                                        revision integer default 1)
returns uuid language plpgsql set search_path = pg_catalog, pg_temp set jit = off as $$
#variable_conflict use_variable
declare
    staged record := mesh.stage(event_type, key, body, cause, emitter, revision, null, null);
    held   mesh.held_event;
begin
    if exists (select from mesh.held_event h
               join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
               where h.partition_key = key and (d.state <> 'discarded' or h.event_id = staged.id)) then
        delete from mesh.held_event h using mesh.dead_letter d
        where d.event_id = h.letter_event_id and d.subscriber = h.subscriber and d.state <> 'discarded'
          and (h.event_id, h.event_type, h.partition_key) = (staged.id, publish.event_type, key)
          and convert_from(h.payload, 'UTF8')::jsonb = body::jsonb
        returning h.* into held;
        if not found then
            perform mesh.refuse(format(
                'the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', key));
        end if;
        delete from mesh.dead_letter d
        where d.event_id = held.letter_event_id and d.subscriber = held.subscriber
          and not exists (select from mesh.held_event h where h.letter_event_id = d.event_id and h.subscriber = d.subscriber);
        return staged.id;
    end if;
    perform mesh.insert_staged(array[row(staged.id, event_type, key, staged.bucket, staged.headers, body::text)::mesh.staged]);
    return staged.id;
end
$$;
comment on function mesh.publish(text, text, json, jsonb, text, integer) is
    'Inserts an event into the outbox, in the transaction of the caller. Returns its id';

-- Takes a `jsonb` body. A literal or a parameter without a type fits `json` and `jsonb` alike, which would make such a call ambiguous.
-- So the overloads for `jsonb` take the event type as a domain: PostgreSQL prefers `text`, and with it the overload for `json`.
create or replace function mesh.publish(event_type mesh.event_type, key text, body jsonb, cause jsonb default null,
                             emitter text default 'sql', revision integer default 1)
returns uuid language sql
return mesh.publish(event_type::text, key, body::json, cause, emitter, revision);

-- Takes a key of any other type.
create or replace function mesh.publish(event_type text, key anynonarray, body json, cause jsonb default null,
                             emitter text default 'sql', revision integer default 1)
returns uuid language sql
as 'select mesh.publish(event_type, key::pg_catalog.text, body, cause, emitter, revision)';

-- Takes both a `jsonb` body and a key of any other type.
create or replace function mesh.publish(event_type mesh.event_type, key anynonarray, body jsonb, cause jsonb default null,
                             emitter text default 'sql', revision integer default 1)
returns uuid language sql
as 'select mesh.publish(event_type::pg_catalog.text, key::pg_catalog.text, body::pg_catalog.json, cause, emitter, revision)';

-- Inserts events into the outbox, in order. The rows of their keys are locked first, in a fixed order, so that for one key the order
-- of `seq` is the order of commits, and two batches cannot deadlock.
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

-- Inserts one event into the outbox, and returns its id. The key's row is locked before `seq` is drawn.
create or replace function mesh.insert_event(id uuid, type text, key text, bucket integer, lines text, body text) returns uuid
language plpgsql as $$
declare
    bumped bigint;
begin
    insert into mesh.key_version as k (partition_key, version) values (key, 1)
    on conflict (partition_key) do update set version = k.version + 1
    returning version into bumped;
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    values (bucket / 4, id, concat('evt.', type, '.', bucket), type, key, bumped, lines, convert_to(body, 'UTF8'));
    return id;
end
$$;
