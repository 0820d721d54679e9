create table account (customer_id uuid primary key, balance bigint not null check (balance >= 0)) with (fillfactor = 70);
create table payment (order_id uuid primary key, customer_id uuid not null, amount bigint not null);
