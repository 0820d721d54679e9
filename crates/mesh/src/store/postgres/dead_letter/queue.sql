with given as (
    select * from unnest($1::text[], $2::uuid[], $3::text[], $4::text[], $5::uuid[], $6::integer[], $7::text[], $8::text[],
                         $9::bytea[], $10::bigint[], $11::bigint[], $12::bigint[], $13::boolean[]) with ordinality
    as g (subscriber, event_id, event_type, key, correlation_id, attempts, subject, headers, payload, stream_sequence, content,
          tenant, is_queued, position)
), claimed as (
    -- In the order of every other batch, so that two of them cannot deadlock.
    insert into mesh.inbox (event_id, subscriber, no_effect, content)
    select event_id, subscriber, 'dead_letter', content from given order by event_id, subscriber
    on conflict do nothing
    returning event_id, subscriber
), attempted as (
    delete from mesh.delivery_attempt a where a.event_id = any ($2) and (a.event_id, a.subscriber) in (select * from claimed)
    returning a.event_id, a.subscriber, a.attempts, a.history
)
insert into mesh.dead_letter
    (subscriber, event_id, event_type, partition_key, correlation_id, state, reason, detail, attempts, history, subject, headers,
     payload, stream_sequence, build, tenant, is_queued, retry_at)
select subscriber, event_id, g.event_type, g.key, g.correlation_id, 'parked', 'retrying', $14,
       -- The first attempt is not recorded, and may have been interrupted.
       coalesce(g.attempts, a.attempts, 1), coalesce(a.history, '[]'), g.subject, g.headers,
       g.payload, g.stream_sequence, $15, g.tenant, g.is_queued,
       case when row_number() over (partition by g.key, case when g.is_queued then '' else subscriber end
                                    order by g.position) = 1 then now() end
from given g left join attempted a using (event_id, subscriber)
-- `is true` makes this a hash lookup. As a join it could be planned for a few rows, and compare each with each.
where ((event_id, subscriber) in (select * from claimed)) is true
order by g.position
-- A dead letter may outlive its row in the inbox.
on conflict (event_id, subscriber) do nothing
returning event_id, subscriber
