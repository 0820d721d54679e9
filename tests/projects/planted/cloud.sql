-- Beside the amounts, the tables have each kind of value that differs between two sound orders.
create table if not exists quota (
    team       text primary key,
    used       integer not null,
    changes    integer not null default 0,
    changed_at timestamptz
);
insert into quota (team, used) values ('web', 10) on conflict do nothing;

create table if not exists share (env text primary key, team text not null, cpus integer not null);

create table if not exists invoice (
    id    uuid primary key default gen_random_uuid(),
    env   text not null,
    cents integer not null,
    nonce double precision not null default random()
);

create table if not exists journal (position serial primary key, env text not null, entry text not null);
