-- How far the leading step of a flow with parts has come. Both are 0 for any other flow.
-- Every writer locks the checkpoint first, so none holds one table and waits for the next.
select from observer.checkpoint for update;

alter table observer.flow add column if not exists parts bigint not null default 0,
    add column if not exists parts_answered bigint not null default 0;
