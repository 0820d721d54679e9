-- The state of an open flow where the services' replies overrule its events: one that nothing can move is stuck before any deadline.
-- Every writer locks the checkpoint first, so none holds one table and waits for the next.
select from observer.checkpoint for update;

alter table observer.flow add column if not exists state_by_evidence text;
