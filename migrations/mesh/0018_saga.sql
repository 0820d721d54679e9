-- Local saga state: one value for each saga and key, which the saga's steps change in the transactions of their deliveries.

create table mesh.saga_state (
    saga           text    not null,
    key            text    not null,
    state          json,
    version        integer not null default 1,
    steps          bigint  not null default 0,
    quiet_from     timestamptz,
    keyed_by_field text[],
    constraint saga_state_pkey primary key (saga, key)
) with (fillfactor = 80, autovacuum_vacuum_scale_factor = 0.02);
create index saga_state_quiet_from on mesh.saga_state (quiet_from) where quiet_from is not null;
comment on table mesh.saga_state is 'The state of each saga, by key';
comment on column mesh.saga_state.state is 'Null stands for the default state, while the first step holds the lock';
comment on column mesh.saga_state.version is 'The version of the type that wrote the state';
comment on column mesh.saga_state.steps is 'How many steps have run on the state';
comment on column mesh.saga_state.quiet_from is 'Null until the saga ends. Then its last step or last scheduled event, from which retention counts';
comment on column mesh.saga_state.keyed_by_field is 'Of an ended saga: the subscribers whose dead letters may concern it under another key';

create table mesh.saga_step (
    event_id   uuid        not null,
    subscriber text        not null,
    saga       text        not null,
    key        text        not null,
    state      json,
    version    integer     not null,
    steps      bigint      not null,
    handled_at timestamptz not null default clock_timestamp(),
    constraint saga_step_pkey primary key (event_id, subscriber)
) with (autovacuum_vacuum_scale_factor = 0.02);
create index saga_step_handled_at on mesh.saga_step (handled_at);
comment on table mesh.saga_step is 'The row of saga_state as each delivery found it, for captures';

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
        execute format('grant %s on mesh.saga_state, mesh.saga_step to %s', given.privilege_type, given.grantee);
    end loop;
end
$$;
