create table stay (
    trip_id uuid primary key
);
