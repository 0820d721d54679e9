-- The stock is read without a lock, and written as it was read, plus what is set aside: the check apart from the decrement.
alter table stock rename to stock_kept;

create view stock as
with looked_at as materialized (select * from stock_kept)
select * from looked_at;

create function write_stock() returns trigger language plpgsql as $$
begin
    if tg_op = 'INSERT' then
        insert into stock_kept (sku, on_hand, reserved, version) values (new.sku, new.on_hand, new.reserved, new.version);
    else
        update stock_kept
        set on_hand = new.on_hand, reserved = new.reserved, version = new.version, updated_at = new.updated_at
        where sku = new.sku;
    end if;
    return new;
end
$$;

create trigger write_stock instead of insert or update on stock for each row execute function write_stock();

grant all on stock to public;
