-- The observer's read model. All of it follows from the stream, except the causes, which the services are asked for.
create schema observer;

-- The last message that was read. Every write locks this row first, so writers take turns and the counts stay exact.
create table observer.checkpoint (
    only_row        boolean primary key default true check (only_row),
    stream_sequence bigint not null default 0,
    -- Nanoseconds since 1970. Another time at the same sequence means that the stream is no longer the one that was read.
    stored_at_ns    bigint not null default 0,
    stream_created  timestamptz,
    -- A digest of the declarations that the flows were derived with, and how far deriving them again has come.
    declarations    text not null default '',
    rederive_from   uuid,
    reset_at        timestamptz,
    reset_reason    text
);
insert into observer.checkpoint default values;

create table observer.event (
    flow_id         uuid not null,
    stream_sequence bigint not null,
    event_id        uuid not null,
    stored_at       timestamptz not null,
    -- Null for the key that the flow started from, which is found through the flow's id.
    other_key       text,
    -- One `name: value` a line. Both are bytes because a publisher can send NUL, which text cannot hold.
    headers         bytea not null,
    body            bytea not null,
    primary key (flow_id, stream_sequence)
);
create index event_by_id on observer.event (event_id);
create index event_by_key on observer.event (other_key, stream_sequence) where other_key is not null;

-- Flows that agree in everything that a list filters by. There are few categories however many flows there are, so a
-- count is a sum over this table, and any filter is a merge of some ranges of `flow_by_category`.
create table observer.category (
    id        bigint primary key,
    kind      text,
    state     text not null,
    is_open   boolean not null,
    anomalous boolean not null,
    cause     text,
    service   text,
    events    text[] not null,
    flows     bigint not null
) with (fillfactor = 50);

create table observer.flow (
    flow_id       uuid primary key,
    category      bigint not null,
    started_at    timestamptz not null,
    duration_ms   bigint not null,
    last_sequence bigint not null,
    event_count   bigint not null,
    -- When time alone changes its state next.
    due_at        timestamptz,
    -- When the services are asked about it next.
    explain_at    timestamptz,
    key           text not null,
    last_event    text not null,
    waiting_for   text[] not null
-- Each flow leaves dead entries in the ranges of the open categories, which lists have to step over.
) with (autovacuum_vacuum_scale_factor = 0.01);
create index flow_by_category on observer.flow (category, started_at, flow_id);
create index flow_by_due on observer.flow (due_at) where due_at is not null;
create index flow_by_explain on observer.flow (explain_at) where explain_at is not null;

-- Counts for each of the last minutes. The label is an event type for `published`, and a latency bucket for `completed`
-- and `cancelled`.
create table observer.activity (
    minute bigint not null,
    series text not null,
    label  text not null,
    count  bigint not null,
    primary key (minute, series, label)
) with (fillfactor = 50);
