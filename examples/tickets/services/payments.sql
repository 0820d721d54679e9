create table if not exists checkout (
    order_id uuid primary key,
    state    text not null check (state in ('open', 'paid', 'refunded'))
);
