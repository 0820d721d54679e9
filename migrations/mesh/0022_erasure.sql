-- The records of `meshctl erase`. Neither table holds the erased value.

create table mesh.erasure (
    erasure_id   uuid        not null,
    requested_by text        not null,
    reason       text        not null,
    forced       boolean     not null,
    stream_head  int8range   not null,
    requested_at timestamptz not null default now(),
    constraint erasure_pkey primary key (erasure_id)
);
comment on table mesh.erasure is 'Who asked for each erasure, and why; written before anything is erased';
comment on column mesh.erasure.stream_head is 'The sequences that it removed from the start of the stream, which have not expired';

create table mesh.erased_event (
    event_id uuid not null,
    constraint erased_event_pkey primary key (event_id)
);
comment on table mesh.erased_event is 'Events that recovery must not take for lost, if the stream still holds them';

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
        execute format('grant %s on mesh.erasure, mesh.erased_event to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
