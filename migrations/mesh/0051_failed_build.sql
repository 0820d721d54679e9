-- A redrive removes its dead letter. The redrive's record keeps the build that failed, so that a later capture can name it.
alter table mesh.operation_item add column build text;
comment on column mesh.operation_item.build is 'The build that had failed before the operation';
