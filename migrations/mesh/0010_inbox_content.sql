-- An event id that comes again with other content is a publisher's mistake, and a lost event. The digest tells it from a repeat.

alter table mesh.inbox add column content bigint;
comment on column mesh.inbox.content is 'Digest of the type, key and body that were delivered; null when an older build wrote the row';
