-- Postponing deliveries, and pausing, pacing and rebuilding one subscriber.

alter table mesh.dead_letter add column retry_delay double precision;
comment on column mesh.dead_letter.retry_delay is 'The seconds from which retry_at was computed. A much later retry_at means that the clock was set back';

-- One subscriber's backlog must slow neither the retries of the others nor the count of what needs an operator.
create index dead_letter_due_of_subscriber on mesh.dead_letter (subscriber, (coalesce(retry_at, '-infinity')), stream_sequence, id)
    where reason in ('behind', 'retrying') and state = 'parked';
create index dead_letter_stuck on mesh.dead_letter (subscriber) where reason not in ('behind', 'retrying') and state = 'parked';

create table mesh.subscriber (
    name          text        not null,
    paused_at     timestamptz,
    paused_by     text,
    pause_reason  text,
    next_start_at timestamptz not null default '-infinity',
    owner         uuid,
    expires_at    timestamptz not null default '-infinity',
    constraint subscriber_pkey primary key (name)
) with (fillfactor = 20);
comment on table mesh.subscriber is 'The state of a subscriber that its replicas share';
comment on column mesh.subscriber.next_start_at is 'The first start that its rate limit has not given out';
comment on column mesh.subscriber.owner is 'The replica that runs its parked deliveries or its rebuild, until expires_at';

create table mesh.rebuild (
    subscriber     text        not null,
    run            integer     not null default 1,
    state          text        not null default 'resetting',
    is_incomplete  boolean     not null default false,
    requested_by   text        not null,
    reason         text        not null,
    requested_at   timestamptz not null default now(),
    stream_created timestamptz,
    first_sequence bigint      not null default 1,
    next_sequence  bigint      not null default 1,
    last_sequence  bigint      not null default 0,
    set_aside      bigint      not null default 0,
    error          text,
    constraint rebuild_pkey primary key (subscriber),
    constraint rebuild_state_check check (state in ('resetting', 'feeding', 'finished', 'failed'))
) with (fillfactor = 20);
comment on table mesh.rebuild is 'The latest rebuild of each subscriber. No delivery is claimed while it is resetting or feeding';
comment on column mesh.rebuild.is_incomplete is 'The tables were reset, by this run or an earlier one, and are not yet filled again';
comment on column mesh.rebuild.set_aside is 'Events that became dead letters instead of being applied';

alter table mesh.inbox add column rebuild integer;
comment on column mesh.inbox.rebuild is 'The last run of a rebuild that applied the event';

-- A role that was granted the tables one by one keeps working: it may do to the new ones what it may do to the dead letters.
do $$
declare
    given record;
begin
    for given in
        select a.privilege_type, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as grantee
        from pg_class c, aclexplode(c.relacl) a
        where c.oid = 'mesh.dead_letter'::regclass and a.grantee <> c.relowner
    loop
        execute format('grant %s on mesh.subscriber, mesh.rebuild to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
