-- After an asynchronous failover or a restore, the stream holds what the database has lost. These tables let a service notice that.

create table mesh.history (
    only_row        boolean not null default true,
    incarnation     text,
    lineage         text,
    checkpoint      jsonb,
    checkpoint_at   timestamptz,
    noticed_at      timestamptz,
    recovered_at    timestamptz,
    lost_since      timestamptz,
    lost_events     bigint  not null default 0,
    lost_deliveries bigint  not null default 0,
    constraint history_pkey primary key (only_row),
    constraint history_only_row_check check (only_row)
) with (fillfactor = 20);
insert into mesh.history default values;
comment on table mesh.history is 'How far this database is known to agree with the stream, and its last rollback';
comment on column mesh.history.incarnation is 'mesh.incarnation() when the database was last compared with the stream';
comment on column mesh.history.lineage is 'mesh.lineage() at the same time';
comment on column mesh.history.checkpoint is 'Positions in the stream; whatever is before them was committed before this row';

-- A dead letter with the reason `diverged` stands for a transaction that was lost and could not be repeated.
create table mesh.held_event (
    letter_event_id uuid   not null,
    subscriber      text   not null,
    event_id        uuid   not null,
    event_type      text   not null,
    partition_key   text   not null,
    payload         bytea  not null,
    stream_sequence bigint not null,
    constraint held_event_pkey primary key (letter_event_id, subscriber, event_id)
);
create index held_event_key on mesh.held_event (partition_key);
comment on table mesh.held_event is 'Events that are in the stream while their effects are not in this database';

create index dead_letter_diverged on mesh.dead_letter (id) where reason = 'diverged' and state = 'dead';

insert into mesh.task_lease (task) values ('recovery');

-- Changes whenever commits may have been lost: with a start of the server, another server, and a restore of the database or
-- of its tables.
create function mesh.incarnation() returns text language sql stable as $$
    select concat_ws('/', extract(epoch from pg_postmaster_start_time()),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'))
$$;

-- The same, but a restart keeps it: the cluster, its timeline, the database and its tables. Null where a hosted server does not tell.
create function mesh.lineage() returns text language plpgsql as $$
begin
    return concat_ws('/', (select system_identifier from pg_control_system()), left(pg_walfile_name(pg_current_wal_lsn()), 8),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'));
exception
    when others then return null;
end
$$;

grant execute on function mesh.incarnation(), mesh.lineage() to public;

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
        execute format('grant %s on mesh.history, mesh.held_event to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
