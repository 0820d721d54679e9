-- Parking the backlog of a busy key or a tenant, and finding the deliveries that are due without reading the others.

alter table mesh.dead_letter
    add column is_queued boolean not null default false,
    add column tenant bigint;
comment on column mesh.dead_letter.is_queued is 'While it is parked, it holds back its key for every subscriber, as its lane did';
comment on column mesh.dead_letter.tenant is 'A hash of the context value among which its subscriber is fair';
comment on column mesh.dead_letter.retry_at is 'When it is tried again automatically; null: as soon as it is the first of its key';
comment on column mesh.subscriber.name is 'A subscriber; SUBSCRIBER@HASH for the rate of one tenant; empty for the queued deliveries';

create index dead_letter_queued on mesh.dead_letter (partition_key, stream_sequence, id) where is_queued and state = 'parked';

-- The first column of these is the backlog that runs a delivery: that of its subscriber, or the queue, whose name is empty.
create index dead_letter_timed
    on mesh.dead_letter ((case when is_queued then '' else subscriber end), retry_at, stream_sequence)
    where reason in ('behind', 'retrying') and state = 'parked' and retry_at is not null;
create index dead_letter_timed_of_tenant
    on mesh.dead_letter ((case when is_queued then '' else subscriber end), tenant, retry_at, stream_sequence)
    where reason in ('behind', 'retrying') and state = 'parked' and retry_at is not null and tenant is not null;
create index dead_letter_untimed on mesh.dead_letter ((case when is_queued then '' else subscriber end), partition_key)
    where reason in ('behind', 'retrying') and state = 'parked' and retry_at is null;

-- The time at which the retry time was set. It lies in the future after the clock was set back.
create index dead_letter_timed_at
    on mesh.dead_letter (((retry_at at time zone 'UTC') - coalesce(retry_delay, 0) * interval '1 second'))
    where reason in ('behind', 'retrying') and state = 'parked' and retry_at is not null;

-- No statement has used these since 0021.
drop index mesh.dead_letter_going_on, mesh.dead_letter_due;
