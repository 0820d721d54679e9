-- no-transaction
-- The next migration makes this the primary key.
create unique index concurrently if not exists idempotency_scoped on mesh.idempotency (operation, key, scope);
