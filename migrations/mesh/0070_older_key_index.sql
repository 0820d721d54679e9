-- no-transaction
-- The keys of 0.6.0 and earlier. It is empty once they have expired.
create index concurrently if not exists idempotency_older on mesh.idempotency ((operation || ' ' || key))
    where left(scope, 1) not in ('*', '~');
