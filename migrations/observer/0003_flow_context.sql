-- The context values of each flow's events. They are not part of `category`, because there may be any number of tenants.
-- An older build deletes flows without knowing this table, so a row counts only while `flow` agrees with its start.
create table observer.flow_context (
    flow_id    uuid not null,
    -- `name=value`.
    pair       text not null,
    started_at timestamptz not null,
    primary key (flow_id, pair)
);
create index flow_context_by_pair on observer.flow_context (pair, started_at, flow_id);
