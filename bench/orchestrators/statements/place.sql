insert into orders (order_id, customer_id, currency, total, lines) values ($1, $2, $3, $4, $5)
on conflict (order_id) do nothing
