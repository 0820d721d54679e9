-- The tables of each service of the shop on a library. No key would refuse a repeated effect: the checker has to find it.

create table orders (order_id bigint not null, status text not null);
create index on orders (order_id);

-- Payments has the money of the customers, inventory that of the sellers, and orders what each customer has spent.
create table account (owner text primary key, balance bigint not null);

-- Inventory has at most nine items for an order.
create table sale (order_id bigint not null, quantity bigint not null constraint in_stock check (quantity <= 9));

-- No order uses this stock. The clients of an overload and of a locked row add to it.
create table stock (sku text primary key, on_hand bigint not null);

-- One row for each handler that has committed, in the order in which they ran. The cause is an event's name, or `request`.
create table effect (
    position bigint generated always as identity,
    cause text not null,
    customer text not null,
    order_id bigint not null
);
