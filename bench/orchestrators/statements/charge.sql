with charged as (
    insert into payment (order_id, customer_id, amount) values ($1, $2, $3) on conflict (order_id) do nothing returning 1
)
update account set balance = balance - $3 where customer_id = $2 and exists (select from charged)
