-- The first default stands for the rows that exist, without rewriting them.
alter table mesh.key_version add column predates_kinds boolean not null default true;
alter table mesh.key_version alter predates_kinds set default false;
comment on column mesh.key_version.predates_kinds is 'The key was in use before flow ids had a kind, so its flow may have an id without one';
