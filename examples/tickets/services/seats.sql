create table if not exists concert (
    name         text primary key,
    free         integer not null check (free >= 0),
    is_cancelled boolean not null default false
);

create table if not exists hold (
    order_id uuid primary key,
    concert  text    not null references concert,
    seats    integer not null,
    is_sold  boolean not null default false
);

-- Two concerts to try it with.
insert into concert (name, free) values ('club', 10), ('arena', 5000) on conflict do nothing;
