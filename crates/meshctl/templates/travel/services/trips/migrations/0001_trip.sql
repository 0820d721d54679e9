create table trip (
    trip_id   uuid primary key,
    traveller text not null,
    cancelled boolean not null default false
);
