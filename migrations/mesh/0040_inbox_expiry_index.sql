-- no-transaction
-- The janitor finds expired rows by this index. A block range index cannot do that once new rows reuse the space of deleted ones.
create index concurrently if not exists inbox_default_by_time on mesh.inbox_default (settled_at);
