with reserved as (
    insert into reservation (order_id, sku, quantity) values ($1, $2, $3) on conflict (order_id) do nothing returning 1
)
update stock set reserved = reserved + $3 where sku = $2 and exists (select from reserved)
