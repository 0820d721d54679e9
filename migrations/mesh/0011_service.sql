-- Two services in one database would share one outbox and one inbox. `migrate` writes the row; a start compares it.

create table mesh.service (
    only_row    boolean not null default true,
    name        text    not null,
    database_id uuid    not null default gen_random_uuid(),
    constraint service_pkey primary key (only_row),
    constraint service_only_row_check check (only_row)
);
comment on table mesh.service is 'The one service that this database belongs to';
comment on column mesh.service.database_id is 'Tells whether two addresses lead to the same database, or to a copy of it';

-- A role that was granted the tables one by one keeps starting after this upgrade. It still needs usage of the schema.
grant select on mesh.service to public;
