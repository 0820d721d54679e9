create table flight (
    number     text primary key,
    seats_left integer not null check (seats_left >= 0)
);

create table booking (
    trip_id uuid primary key,
    number  text not null references flight,
    seats   integer not null
);

-- Two flights to try it with.
insert into flight (number, seats_left) values ('XY100', 180), ('XY200', 0);
