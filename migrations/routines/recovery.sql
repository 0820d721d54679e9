-- Notices that the database has lost commits, and lets a lost transaction commit again only with the events that the stream holds.

-- Changes whenever commits may have been lost: with a start of the server, another server, and a restore of the database or of its
-- tables.
--
-- When one session crashes, the postmaster lives on and replays the log, which may lack asynchronous commits. That recovery resets all
-- statistics, and those of the archiver are hardly ever reset by hand. Reading the time needs no write and no privilege.
--
-- Every request asks this and `mesh.awaits_recovery`. Both are in PL/pgSQL, because before PostgreSQL 18 only that keeps their plans.
create or replace function mesh.incarnation() returns text language plpgsql stable as $$
begin
    return concat_ws('/', extract(epoch from greatest(pg_postmaster_start_time(), (select stats_reset from pg_stat_archiver))),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'));
end
$$;

-- Like `mesh.incarnation`, but a restart keeps it: the cluster, its timeline, the database and its tables. Null where a hosted server
-- does not tell.
create or replace function mesh.lineage() returns text language plpgsql as $$
begin
    return concat_ws('/', (select system_identifier from pg_control_system()), left(pg_walfile_name(pg_current_wal_lsn()), 8),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'));
exception
    when others then return null;
end
$$;

-- Whether the database may have gone back in time. After a plain restart the sidecar gets ten seconds to compare it with the stream:
-- requests must not depend on NATS.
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

-- Begins a request that the database has lost. Like `mesh.claim_request`, it is ended by `mesh.apply`.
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

create or replace function mesh.original_time() returns timestamptz language sql stable
return (nullif(current_setting('mesh.delivery', true), '')::jsonb #>> '{redo,time}')::timestamptz;
comment on function mesh.original_time is 'When the lost transaction ran that a library is redoing; otherwise null';

-- Lets a lost delivery commit only if it publishes what the stream holds, or nothing if the stream holds nothing. The sidecar then
-- takes those events out of the outbox, while the relay still waits for the recovery.
create or replace function mesh.finish_redo(ticket jsonb) returns void language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    expected constant jsonb := ticket #> '{redo,events}';
    missing  jsonb;
begin
    select e into missing from jsonb_array_elements(expected) as e
    where not exists (select from mesh.published_by(ticket) o
                      where (o.event_id::text, o.event_type, o.partition_key) = (e ->> 'id', e ->> 'type', e ->> 'key')
                        and convert_from(o.payload, 'UTF8')::jsonb = (e ->> 'body')::jsonb)
    limit 1;
    if found then
        perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                   missing ->> 'type', missing ->> 'id'));
    elsif expected = '[]' and exists (select from mesh.published_by(ticket)) then
        perform mesh.refuse('the delivery publishes, so it has to wait for the transactions that the database has lost');
    end if;
end
$$;

-- Whether the stream holds this event already, from a transaction that the database has lost. The rules are those of `mesh.publish`.
create or replace function mesh.settle_held(version mesh.staged) returns boolean language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    held mesh.held_event;
begin
    if not exists (select from mesh.held_event h
                   join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
                   where h.partition_key = version.key and (d.state <> 'discarded' or h.event_id = version.id)) then
        return false;
    end if;
    delete from mesh.held_event h using mesh.dead_letter d
    where d.event_id = h.letter_event_id and d.subscriber = h.subscriber and d.state <> 'discarded'
      and (h.event_id, h.event_type, h.partition_key) = (version.id, version.event_type, version.key)
      and convert_from(h.payload, 'UTF8')::jsonb = version.body::jsonb
    returning h.* into held;
    if not found then
        perform mesh.refuse(format(
            'the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', version.key));
    end if;
    delete from mesh.dead_letter d
    where d.event_id = held.letter_event_id and d.subscriber = held.subscriber
      and not exists (select from mesh.held_event h where h.letter_event_id = d.event_id and h.subscriber = d.subscriber);
    return true;
end
$$;

-- The function of the trigger `held_event_published_again`. The sidecar cannot see the program's commit, so the database checks that a
-- lost transaction publishes what it did before.
create or replace function mesh.refuse_divergence() returns trigger language plpgsql set search_path = pg_catalog, pg_temp as $$
begin
    if exists (select from mesh.held_event
               where (letter_event_id, subscriber, event_id) = (new.letter_event_id, new.subscriber, new.event_id)) then
        perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                   new.event_type, new.event_id));
    end if;
    return null;
end
$$;
