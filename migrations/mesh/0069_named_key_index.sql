-- no-transaction
-- The expression keeps the planner from using the primary key instead. See `mesh.claim_idempotency_key`.
create index concurrently if not exists idempotency_named on mesh.idempotency ((operation || ' ' || key)) where left(scope, 1) = '~';
