-- Calls to other systems. An attempt is counted before it is made, and its result is stored before it is recorded.

create table mesh.call (
    event_id   uuid        not null,
    subscriber text        not null,
    attempts   integer     not null,
    result     text,
    rejection  text,
    called_at  timestamptz not null default now(),
    constraint call_pkey primary key (event_id, subscriber)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);
create index call_called_at on mesh.call (called_at);
comment on table mesh.call is 'Outside calls and their results, kept as long as the inbox remembers their deliveries';
comment on column mesh.call.result is 'JSON. Once it is there, the call is not made again';
comment on column mesh.call.rejection is 'The error with which the last call dead-lettered its event, for replays';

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
        execute format('grant %s on mesh.call to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
