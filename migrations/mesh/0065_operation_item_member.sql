-- no-transaction
-- Finds the redrive of a dead letter that is gone.
create index concurrently if not exists operation_item_member on mesh.operation_item (member);
