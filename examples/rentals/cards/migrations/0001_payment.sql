create table payment (
    booking_id   uuid    not null,
    charge       text,
    is_cancelled boolean not null default false,
    is_refunded  boolean not null default false,
    constraint payment_pkey primary key (booking_id)
);
comment on table payment is 'Where the charge and the cancellation of a booking meet, in either order';
