-- A service refuses a database that it has never been seen to work on. The first release kept no record of that, so its rows show it.
update mesh.history set incarnation = mesh.incarnation(), lineage = mesh.lineage()
where incarnation is null and (exists (select from mesh.inbox) or exists (select from mesh.key_version));
