-- A capture needs the stock that a reservation was decided by, and `stock` holds only the present.
alter table reservation add column stock_seen jsonb;
comment on column reservation.stock_seen is 'Array of {sku, on_hand, reserved} as the reservation found them; null when no stock was read';
