create table if not exists waiting (
    place   bigint generated always as identity primary key,
    concert text    not null,
    seats   integer not null,
    email   text    not null
);
