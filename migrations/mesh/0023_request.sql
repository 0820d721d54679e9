-- Requests that published an event, so that a replay can run them again.

create table mesh.request (
    event_id    uuid        not null,
    request     text        not null,
    recorded_at timestamptz not null default now(),
    constraint request_pkey primary key (event_id)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index request_recorded_at on mesh.request (recorded_at);
comment on table mesh.request is 'Requests that started or joined a flow, kept as long as the published events';
comment on column mesh.request.event_id is 'The first event that the request published';
comment on column mesh.request.request is 'JSON with the route, the path parameters and the body; never a header';

-- A role that was granted the tables one by one keeps working: it may do to the new one what it may do to the stored replies.
do $$
declare
    given record;
begin
    for given in
        select a.privilege_type, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as grantee
        from pg_class c, aclexplode(c.relacl) a
        where c.oid = 'mesh.idempotency'::regclass and a.grantee <> c.relowner
    loop
        execute format('grant %s on mesh.request to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
