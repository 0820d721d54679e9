create table if not exists flight (number text primary key, free integer not null check (free >= 0));
create table if not exists booking (trip_id uuid primary key, number text not null references flight, seats integer not null);

-- Two flights to try it with.
insert into flight (number, free) values ('XY100', 180), ('XY200', 0) on conflict do nothing;
