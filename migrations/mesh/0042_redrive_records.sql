-- A redrive removes its dead letter, so the operation keeps what had failed. A flow's page finds that by event.
alter table mesh.operation_item add column attempts integer, add column error text;
-- Statistics would keep samples of personal data that an erasure cannot reach.
alter table mesh.operation_item alter error set statistics 0;

comment on column mesh.operation_item.attempts is 'The failed attempts before the operation; 0 if it only waited behind another';
comment on column mesh.operation_item.error is 'The last error before the operation';

create index operation_item_event on mesh.operation_item (event_id);
