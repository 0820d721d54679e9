create table stock (
    sku      text primary key,
    on_hand  bigint not null,
    reserved bigint not null default 0 check (reserved <= on_hand)
) with (fillfactor = 70);
create table reservation (order_id uuid primary key, sku text not null, quantity bigint not null);
