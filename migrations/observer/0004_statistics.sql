-- ANALYZE copies short values into `pg_stats`, where they would outlive an erasure. Giving a column the type that it has drops
-- its statistics, and rewrites no row. Every writer locks the checkpoint first, so none holds one table and waits for the next.
select from observer.checkpoint for update;

alter table observer.event alter other_key type text, alter headers type bytea, alter body type bytea,
    alter other_key set statistics 0, alter headers set statistics 0, alter body set statistics 0;
alter table observer.flow alter key type text, alter key set statistics 0;
alter table observer.outline alter content type bytea, alter content set statistics 0;
alter table observer.flow_context alter pair type text, alter pair set statistics 0;
