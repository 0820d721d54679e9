update orders set status = 'confirmed' where order_id = $1 and status = 'pending'
