create table if not exists mug (id integer primary key, stock integer not null check (stock >= 0));
create table if not exists pen (id integer primary key, stock integer not null);
create table if not exists cap (id integer primary key, stock integer not null);
create table if not exists seat (number serial primary key, owner text not null);
create table if not exists ticket (owner text primary key);
create table if not exists hall (id integer primary key, price integer not null, size integer not null);
insert into hall values (1, 25, 500) on conflict do nothing;
insert into mug values (1, 40) on conflict do nothing;
insert into pen values (1, 1) on conflict do nothing;
insert into cap values (1, 3) on conflict do nothing;

-- Beside the rooms, these have values that no serial order leaves after a sound interleaving.
create table if not exists hotel (id integer primary key, free integer not null, changes integer not null);
create table if not exists hold (owner text primary key, free_before integer not null);
create table if not exists front (id integer primary key, last_guest text);
insert into hotel values (1, 3, 0) on conflict do nothing;
insert into front values (1) on conflict do nothing;

-- The names mislead: `version` has a limit, `used` is a tally, and `updated_at` is the last day of a stay.
create table if not exists garage (id integer primary key, version integer, used integer);
create table if not exists diary (id integer primary key, updated_at date);
insert into diary values (1) on conflict do nothing;
insert into garage values (1, 0, 0) on conflict do nothing;
