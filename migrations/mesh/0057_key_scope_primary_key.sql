-- Several callers may use one key. An older build finds a row of any scope, so it never repeats the effect of a newer one.
alter table mesh.idempotency
    drop constraint idempotency_pkey,
    add constraint idempotency_pkey primary key using index idempotency_scoped;
