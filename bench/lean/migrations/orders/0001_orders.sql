create table orders (
    order_id    uuid primary key,
    customer_id uuid not null,
    currency    text not null,
    total       bigint not null,
    lines       jsonb not null,
    status      text not null default 'pending'
);
