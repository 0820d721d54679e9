-- Requests that continue a flow and publish nothing, such as a webhook that comes too early or too late. No event leads a capture
-- to them, so they are recorded under their flow.

alter table mesh.request add column flow_id uuid;
alter table mesh.request alter flow_id set statistics 0;
comment on column mesh.request.flow_id is 'The flow of a request that published nothing. Its event_id is the id that its first event would have had';

-- `record` is a JSON object. It gains what the first event would have told, as text, so that its body stays as it was written.
create function mesh.record_silent_request(ticket jsonb, flow uuid, record text) returns void language plpgsql
set search_path = pg_catalog, pg_temp as $$
declare
    added constant text := jsonb_build_object(
        'mesh.operation', ticket -> 'subscriber', 'mesh.context', coalesce(ticket -> 'inherited', '{}'));
begin
    insert into mesh.request (event_id, flow_id, request, recorded_at)
    values ((ticket ->> 'root')::uuid, flow, left(record, -1) || ',' || substr(added, 2), clock_timestamp())
    on conflict do nothing;
end
$$;
grant execute on function mesh.record_silent_request to public;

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
        select ticket ->> 'subscriber', request ->> 'key', decode(request ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
               status::smallint, coalesce(array_to_json(array_agg(array[name, value]))::text, '[]'), convert_to(coalesce(body, ''), 'UTF8')
        from (values ('location', reply ->> 'location'), ('mesh-awaited-key', reply ->> 'awaiting'),
                     ('content-type', case when body is not null then 'application/json' end)) as _ (name, value)
        where value is not null;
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
    where ticket ? 'record' and member ->> 'flow' is not null
      and m.place not in (select e.place from unnest(effects) e where e.action = 'publish');

    insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
    select ticket ->> 'subscriber', ticket ->> 'key', decode(ticket ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
           -- The column refuses the null that a bad status becomes.
           case when reply ->> 'status' ~ '^[2-5][0-9][0-9]$' then (reply ->> 'status')::smallint end,
           coalesce(array_to_json(
               case when reply ->> 'location' is not null then array[['location', reply ->> 'location']] end
               || case when reply ->> 'awaiting' is not null then array[['mesh-awaited-key', reply ->> 'awaiting']] end
               || case when reply -> 'body' is not null then array[['content-type', 'application/json']] end)::text, '[]'),
           convert_to(coalesce((reply -> 'body')::text, ''), 'UTF8')
    from unnest(tickets, members) as _ (ticket, member), lateral (select member -> 'reply' offset 0) as r (reply)
    where ticket ? 'key' and member is not null;
end
$$;
