-- Flows that start other flows. `event.flow_id` is the flow that an event belongs to, which its header may not name.
-- Every writer locks the checkpoint first, so none holds one table and waits for the next.
select from observer.checkpoint for update;

-- The flow of the event's cause, if that is another.
alter table observer.event add column if not exists cause_flow uuid;

-- The events whose header names another flow. Services and `meshctl erase` know an event only by that header.
create table if not exists observer.moved_event (
    flow_id         uuid not null,
    stream_sequence bigint not null,
    event_id        uuid not null,
    header_flow     uuid not null,
    constraint moved_event_pkey primary key (flow_id, stream_sequence)
);
create index if not exists moved_event_by_id on observer.moved_event (event_id);
create index if not exists moved_event_by_header on observer.moved_event (header_flow);

-- One flow's start by another. It is kept while either flow is.
create table if not exists observer.link (
    flow_id         uuid not null,
    started_by      uuid not null,
    header_flow     uuid not null,
    stream_sequence bigint not null,
    -- A `flows::links::Link` without its key, which may be personal and is in `flow`.
    content         jsonb not null,
    constraint link_pkey primary key (flow_id, started_by, header_flow)
);
create index if not exists link_by_starter on observer.link (started_by, stream_sequence);
create index if not exists link_by_header on observer.link (header_flow);
alter table observer.link alter content set statistics 0;
