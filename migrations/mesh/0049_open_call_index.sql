-- no-transaction
-- The retries find the calls that are due to give up by this index. A call leaves it when it gets its result.
create index concurrently if not exists call_open on mesh.call (subscriber, first_called_at) where result is null;
