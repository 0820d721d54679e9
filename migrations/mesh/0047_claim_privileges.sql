-- A role that was granted the tables one by one keeps working: if it may read the dead letters, it may read the other tables that
-- decide whether a delivery can be claimed.
do $$
declare
    grantee text;
begin
    for grantee in
        select case when a.grantee = 0 then 'public' else a.grantee::regrole::text end
        from pg_class c, aclexplode(c.relacl) a
        where c.oid = 'mesh.dead_letter'::regclass and a.grantee <> c.relowner and a.privilege_type = 'SELECT'
    loop
        execute format('grant select on mesh.rebuild, mesh.subscriber, mesh.held_event to %s', grantee);
    end loop;
end
$$;
