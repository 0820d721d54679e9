create table booking (
    id    uuid    not null,
    cents integer not null,
    state text    not null default 'pending',
    constraint booking_pkey primary key (id),
    constraint booking_cents_check check (cents between 0 and 100000000),
    constraint booking_state_check check (state in ('pending', 'confirmed', 'cancelled'))
);
comment on table booking is 'Bookings of bicycles';
