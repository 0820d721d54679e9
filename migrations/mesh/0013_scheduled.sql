-- Events that are published later. They wait in a table of their own, so that the outbox stays small however many there are.

create table mesh.scheduled (
    id            bigint      generated always as identity,
    due_at        timestamptz not null,
    event         text        not null,
    partition_key text        not null,
    flow_id       uuid        not null,
    cause_id      uuid,
    emitter       text        not null,
    event_ids     uuid[]      not null,
    subjects      text[]      not null,
    event_types   text[]      not null,
    headers       text[]      not null,
    payloads      bytea[]     not null,
    constraint scheduled_pkey primary key (partition_key, due_at, id)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index scheduled_due_at on mesh.scheduled (due_at);
-- Where the key is the flow's id, the primary key finds the flow. Every index of random values slows scheduling once it is large.
create index scheduled_flow_id on mesh.scheduled (flow_id) where flow_id::text <> partition_key;
comment on table mesh.scheduled is 'Events that move to the outbox when they are due, by the clock of the database';
comment on column mesh.scheduled.event is '<domain>.<event>, without a major version';
comment on column mesh.scheduled.event_ids is 'This and the next four: one element for each dual-published version, the oldest first';

-- A role that was granted the tables one by one keeps working: it may do to the new one what it may do to the dead letters.
do $$
declare
    given record;
begin
    for given in
        select a.privilege_type, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as grantee
        from pg_class c, aclexplode(c.relacl) a
        where c.oid = 'mesh.dead_letter'::regclass and a.grantee <> c.relowner
    loop
        execute format('grant %s on mesh.scheduled to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
