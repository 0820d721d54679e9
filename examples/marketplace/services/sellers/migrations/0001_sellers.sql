create table absence (
    seller text not null,
    constraint absence_pkey primary key (seller)
);
comment on table absence is 'The sellers who refuse every part';
insert into absence (seller) values ('away');

create table reservation (
    part_id text not null,
    constraint reservation_pkey primary key (part_id)
);
comment on table reservation is 'The parts that sellers have accepted';

create table balance (
    seller text   not null,
    cents  bigint not null,
    constraint balance_pkey primary key (seller)
);
comment on table balance is 'A read model: what each seller was paid, less the reversals';
