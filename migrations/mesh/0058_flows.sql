-- A later request joins the flow of the thing that it is about, and inherits that flow's context. So a service remembers flows.

-- It has no unique key, on which two transactions could wait for each other. A repeated row means the same as one.
create table mesh.flow (
    flow_id  uuid    not null,
    context  jsonb,
    keeps_id boolean not null default false
);
create index flow_by_id on mesh.flow (flow_id);
alter table mesh.flow alter context set statistics 0, replica identity full;
comment on table mesh.flow is 'The flows that this service has seen, if they have a context or their key is no UUID';
comment on column mesh.flow.context is 'The headers of one context that its events have had';
comment on column mesh.flow.keeps_id is 'Only in a replay: it was captured with an id that has no kind, which its entry event gets again';

create table mesh.entry_kind (kind bytea not null);
alter table mesh.entry_kind replica identity full;
comment on table mesh.entry_kind is 'The kinds of the flows that entry events of this service have begun';

alter type mesh.sent_effect add attribute key_field text, add attribute is_entry boolean;

-- A role that was granted the tables one by one keeps working, if it publishes or claims.
do $$
declare
    given record;
begin
    for given in
        select distinct a.privilege_type, case when a.grantee = 0 then 'public' else a.grantee::regrole::text end as grantee
        from pg_class c, aclexplode(c.relacl) a
        where c.oid in ('mesh.key_version'::regclass, 'mesh.inbox'::regclass) and a.grantee <> c.relowner
    loop
        execute format('grant select, %s on mesh.flow, mesh.entry_kind to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
