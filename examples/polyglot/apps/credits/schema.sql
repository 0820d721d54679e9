create table if not exists credit (
    member_id uuid    not null,
    cents     integer not null
);
