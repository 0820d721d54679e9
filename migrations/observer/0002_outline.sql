-- The summary of each flow that has too many messages to be derived from all of them at every change.
-- An older build deletes events without knowing this table, so a row counts only while `event` agrees with both of its ends.
create table observer.outline (
    flow_id        uuid primary key,
    first_sequence bigint not null,
    -- The last message that it includes.
    read_to        bigint not null,
    stored_at      timestamptz not null,
    -- JSON, as bytes because it may hold NUL.
    content        bytea not null
);
