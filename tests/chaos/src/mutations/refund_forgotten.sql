-- A payment forgets that it was given back, so that the next fact that asks for it gives it back again.
create function forget_refund() returns trigger language plpgsql as $$
begin
    return old;
end
$$;

create trigger forget_refund before update on payment
for each row when (new.state = 'refunded') execute function forget_refund();
