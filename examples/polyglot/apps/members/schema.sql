create table if not exists member (
    member_id uuid    primary key,
    cents     integer not null default 0
);
