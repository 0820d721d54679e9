-- The schema `mesh` after all migrations in migrations/mesh. `cargo xtask schemas` generates this file.
-- It is for reading, not for running: it leaves out partitions, privileges, storage settings and initial rows.

create type mesh.effect as (place bigint, action text, event text, key text, versions mesh.staged[], due timestamp with time zone, flow uuid, caused_by uuid, emitter text, is_valid boolean);

create domain mesh.event_type as text;

create type mesh.sent_effect as (do text, type text, revision integer, key text, data json, older json, context jsonb, delay_ms numeric, due_at timestamp with time zone, event text, starts_flow boolean);

create type mesh.sent_request as (operation text, route text, path jsonb, body json, context jsonb, traceparent text, idempotency_key text, recorded boolean, rerun text);

create type mesh.staged as (id uuid, event_type text, key text, bucket integer, headers text, body text);

-- Outside calls and their results, kept as long as the inbox remembers their deliveries
create table mesh.call (
    event_id uuid not null,
    subscriber text not null,
    attempts integer not null,
    -- JSON. Once it is there, the call is not made again
    result text,
    -- The error with which the last call dead-lettered its event, for replays
    rejection text,
    called_at timestamp with time zone not null default now(),
    -- The error of the last call that failed. It stays when a later one succeeds
    last_error text,
    -- The number of the last attempt of the delivery in which the call failed
    failed_attempts integer not null default 0,
    first_called_at timestamp with time zone not null default now(),
    -- The delivery had become a dead letter before the call got its result
    is_redriven boolean not null default false,
    -- Only in a replay: the captured result, which follows the captured failures
    later_result text,
    constraint call_pkey PRIMARY KEY (event_id, subscriber)
);
CREATE INDEX call_called_at ON mesh.call USING btree (called_at);

-- The next run of each cron schedule; it advances in the transaction that publishes a run
create table mesh.cron (
    name text not null,
    next_at timestamp with time zone not null,
    updated_at timestamp with time zone not null,
    constraint cron_pkey PRIMARY KEY (name)
);

-- Deliveries that were parked or given up, with their bytes and their history
create table mesh.dead_letter (
    id bigint not null generated always as identity,
    subscriber text not null,
    event_id uuid not null,
    event_type text not null,
    partition_key text not null,
    correlation_id uuid,
    -- A discarded letter blocks nothing, and is kept until its retention ends
    state text not null,
    reason text not null,
    detail text not null,
    attempts integer not null,
    history jsonb not null default '[]'::jsonb,
    behind_event uuid,
    subject text not null,
    headers text not null,
    payload bytea not null,
    stream_sequence bigint not null,
    build text not null,
    parked_at timestamp with time zone not null default now(),
    -- When it is tried again automatically; null: as soon as it is the first of its key
    retry_at timestamp with time zone,
    discarded_at timestamp with time zone,
    discarded_by text,
    discard_reason text,
    -- The seconds from which retry_at was computed. A much later retry_at means that the clock was set back
    retry_delay double precision,
    -- While it is parked, it holds back its key for every subscriber, as its lane did
    is_queued boolean not null default false,
    -- A hash of the context value among which its subscriber is fair
    tenant bigint,
    -- A retry that its lane would have waited for. While it is parked, later events of its key are queued
    holds_key boolean not null default false,
    constraint dead_letter_delivery_key UNIQUE (event_id, subscriber),
    constraint dead_letter_discarded_check CHECK (((state = 'discarded'::text) = (discarded_at IS NOT NULL))),
    constraint dead_letter_pkey PRIMARY KEY (id),
    constraint dead_letter_state_check CHECK ((state = ANY (ARRAY['parked'::text, 'dead'::text, 'discarded'::text])))
);
CREATE INDEX dead_letter_diverged ON mesh.dead_letter USING btree (id) WHERE ((reason = 'diverged'::text) AND (state = 'dead'::text));
CREATE INDEX dead_letter_due_of_subscriber ON mesh.dead_letter USING btree (subscriber, COALESCE(retry_at, '-infinity'::timestamp with time zone), stream_sequence, id) WHERE ((reason = ANY (ARRAY['behind'::text, 'retrying'::text])) AND (state = 'parked'::text));
CREATE INDEX dead_letter_holding ON mesh.dead_letter USING btree (partition_key) WHERE (holds_key AND (state = 'parked'::text));
CREATE INDEX dead_letter_key ON mesh.dead_letter USING btree (subscriber, partition_key, id);
CREATE INDEX dead_letter_of_key ON mesh.dead_letter USING btree (partition_key) WHERE (discarded_at IS NULL);
CREATE INDEX dead_letter_order ON mesh.dead_letter USING btree (subscriber, partition_key, stream_sequence, id) WHERE (state <> 'discarded'::text);
CREATE INDEX dead_letter_queued ON mesh.dead_letter USING btree (partition_key, stream_sequence, id) WHERE (is_queued AND (state = 'parked'::text));
CREATE INDEX dead_letter_state ON mesh.dead_letter USING btree (state);
CREATE INDEX dead_letter_stuck ON mesh.dead_letter USING btree (subscriber) WHERE ((reason <> ALL (ARRAY['behind'::text, 'retrying'::text])) AND (state = 'parked'::text));
CREATE INDEX dead_letter_timed ON mesh.dead_letter USING btree ((
CASE
    WHEN is_queued THEN ''::text
    ELSE subscriber
END), retry_at, stream_sequence) WHERE ((reason = ANY (ARRAY['behind'::text, 'retrying'::text])) AND (state = 'parked'::text) AND (retry_at IS NOT NULL));
CREATE INDEX dead_letter_timed_at ON mesh.dead_letter USING btree ((((retry_at AT TIME ZONE 'UTC'::text) - (COALESCE(retry_delay, (0)::double precision) * '00:00:01'::interval)))) WHERE ((reason = ANY (ARRAY['behind'::text, 'retrying'::text])) AND (state = 'parked'::text) AND (retry_at IS NOT NULL));
CREATE INDEX dead_letter_timed_of_tenant ON mesh.dead_letter USING btree ((
CASE
    WHEN is_queued THEN ''::text
    ELSE subscriber
END), tenant, retry_at, stream_sequence) WHERE ((reason = ANY (ARRAY['behind'::text, 'retrying'::text])) AND (state = 'parked'::text) AND (retry_at IS NOT NULL) AND (tenant IS NOT NULL));
CREATE INDEX dead_letter_untimed ON mesh.dead_letter USING btree ((
CASE
    WHEN is_queued THEN ''::text
    ELSE subscriber
END), partition_key) WHERE ((reason = ANY (ARRAY['behind'::text, 'retrying'::text])) AND (state = 'parked'::text) AND (retry_at IS NULL));

-- Has a row if the service may publish only what mesh.declared_event lists
create table mesh.declaration (
    only_row boolean not null default true,
    -- Set by `migrate`: a new program may run before its sidecar has declared its events
    paused_until timestamp with time zone,
    constraint declaration_only_row_check CHECK (only_row),
    constraint declaration_pkey PRIMARY KEY (only_row)
);

-- The events that any build has declared, since old and new builds run side by side
create table mesh.declared_event (
    event_type text not null,
    emitters text[] not null,
    -- The constraints of its JSON Schema, as mesh.schema_problem reads them
    schema jsonb,
    constraint declared_event_pkey PRIMARY KEY (event_type)
);

-- Deliveries that failed or were cut off, until they settle
create table mesh.delivery_attempt (
    event_id uuid not null,
    subscriber text not null,
    attempts integer not null,
    history jsonb not null default '[]'::jsonb,
    first_at timestamp with time zone not null default now(),
    constraint delivery_attempt_pkey PRIMARY KEY (event_id, subscriber)
);

-- Events that recovery must not take for lost, if the stream still holds them
create table mesh.erased_event (
    event_id uuid not null,
    constraint erased_event_pkey PRIMARY KEY (event_id)
);

-- The gaps that erasures have left in the stream, for recovery and rebuilds
create table mesh.erased_message (
    stream_created timestamp with time zone not null,
    stream_sequence bigint not null,
    event_type text not null,
    constraint erased_message_pkey PRIMARY KEY (stream_created, stream_sequence)
);

-- Who asked for each erasure, and why; written before anything is erased
create table mesh.erasure (
    erasure_id uuid not null,
    requested_by text not null,
    reason text not null,
    forced boolean not null,
    -- The sequences that it removed from the start of the stream, which have not expired
    stream_head int8range not null,
    requested_at timestamp with time zone not null default now(),
    constraint erasure_pkey PRIMARY KEY (erasure_id)
);

-- Rows as a delivery or a request found and left them, kept as long as the published events
create table mesh.found_rows (
    -- The occurrence that was delivered, or that of the first event of the request
    event_id uuid not null,
    handler text not null,
    -- JSON with the `keys` and the rows `found`, `written` and `deleted`, by table
    tables text not null,
    transaction_id xid8 not null default pg_current_xact_id(),
    snapshot_start pg_snapshot,
    -- Null if the record was not made in the transaction of the handler
    snapshot_end pg_snapshot,
    started_at timestamp with time zone,
    recorded_at timestamp with time zone not null default clock_timestamp(),
    constraint found_rows_pkey PRIMARY KEY (event_id, handler)
);
CREATE INDEX found_rows_recorded_at ON mesh.found_rows USING btree (recorded_at);

-- Events that are in the stream while their effects are not in this database
create table mesh.held_event (
    letter_event_id uuid not null,
    subscriber text not null,
    event_id uuid not null,
    event_type text not null,
    partition_key text not null,
    payload bytea not null,
    stream_sequence bigint not null,
    constraint held_event_pkey PRIMARY KEY (letter_event_id, subscriber, event_id)
);
CREATE INDEX held_event_key ON mesh.held_event USING btree (partition_key);
CREATE CONSTRAINT TRIGGER held_event_published_again AFTER UPDATE OF stream_sequence ON mesh.held_event DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN ((current_setting('mesh.delivery'::text, true) <> ''::text)) EXECUTE FUNCTION mesh.refuse_divergence();

-- How far this database is known to agree with the stream, and its last rollback
create table mesh.history (
    only_row boolean not null default true,
    -- mesh.incarnation() when the database was last compared with the stream
    incarnation text,
    -- mesh.lineage() at the same time
    lineage text,
    -- Positions in the stream; whatever is before them was committed before this row
    checkpoint jsonb,
    checkpoint_at timestamp with time zone,
    noticed_at timestamp with time zone,
    recovered_at timestamp with time zone,
    lost_since timestamp with time zone,
    lost_events bigint not null default 0,
    lost_deliveries bigint not null default 0,
    -- Changes from then to unchecked_until may be lost without a trace. Set both to null when that is dealt with
    unchecked_from timestamp with time zone,
    unchecked_until timestamp with time zone,
    constraint history_only_row_check CHECK (only_row),
    constraint history_pkey PRIMARY KEY (only_row)
);

-- Replies of completed requests by Idempotency-Key
create table mesh.idempotency (
    operation text not null,
    key text not null,
    fingerprint bytea not null,
    root_id uuid not null,
    status smallint not null,
    headers text not null,
    body bytea not null,
    created_at timestamp with time zone not null default now(),
    constraint idempotency_pkey PRIMARY KEY (operation, key)
);
CREATE INDEX idempotency_created_at ON mesh.idempotency USING btree (created_at);

-- Settled deliveries; a repeat is a no-op
create table mesh.inbox (
    event_id uuid not null,
    subscriber text not null,
    -- Why the delivery changed nothing, when it changed nothing
    no_effect text,
    settled_at timestamp with time zone not null default now(),
    -- Digest of the type, key and body that were delivered; null when an older build wrote the row
    content bigint,
    -- The last run of a rebuild that applied the event
    rebuild integer,
    -- The program failed although its claim was committed, so its work may be incomplete
    failed_after_claim boolean,
    constraint inbox_pkey PRIMARY KEY (event_id, subscriber)
) partition by RANGE (event_id);
CREATE INDEX inbox_settled_at ON ONLY mesh.inbox USING brin (settled_at) WITH (pages_per_range='32', autosummarize='on');

-- The last ce-sequence given out per key
create table mesh.key_version (
    partition_key text not null,
    version bigint not null,
    constraint key_version_pkey PRIMARY KEY (partition_key)
);

-- Redrives, discards and retries: who, why, how far; one replica works on one at a time
create table mesh.operation (
    operation_id uuid not null,
    token uuid not null,
    action text not null,
    reason text not null,
    requested_by text not null,
    requested_at timestamp with time zone not null default now(),
    rate_per_second integer not null,
    state text not null,
    stop_reason text,
    failures_in_row integer not null default 0,
    last_signature text,
    finished_at timestamp with time zone,
    owner uuid,
    -- End of the lease of the working replica, by the clock of the database
    expires_at timestamp with time zone not null default '-infinity'::timestamp with time zone,
    constraint operation_action_check CHECK ((action = ANY (ARRAY['redrive'::text, 'discard'::text, 'retry'::text]))),
    constraint operation_finished_check CHECK (((state = 'running'::text) = (finished_at IS NULL))),
    constraint operation_pkey PRIMARY KEY (operation_id),
    constraint operation_rate_check CHECK ((rate_per_second > 0)),
    constraint operation_state_check CHECK ((state = ANY (ARRAY['running'::text, 'finished'::text, 'stopped'::text])))
);
CREATE INDEX operation_running ON mesh.operation USING btree (requested_at) WHERE (state = 'running'::text);

-- The members of an operation in the order of the work, each with its outcome
create table mesh.operation_item (
    operation_id uuid not null,
    position integer not null,
    member bigint not null,
    event_id uuid not null,
    subscriber text,
    -- Written before the work begins: an end of the process in the middle counts as a failure
    begun_at timestamp with time zone,
    outcome text,
    detail text,
    ended_at timestamp with time zone,
    -- The failed attempts before the operation; 0 if it only waited behind another
    attempts integer,
    -- The last error before the operation
    error text,
    constraint operation_item_operation_fkey FOREIGN KEY (operation_id) REFERENCES mesh.operation(operation_id) ON DELETE CASCADE,
    constraint operation_item_outcome_check CHECK ((outcome = ANY (ARRAY['redriven'::text, 'failed'::text, 'settled'::text, 'waits'::text, 'refused'::text, 'discarded'::text, 'returned'::text]))),
    constraint operation_item_pkey PRIMARY KEY (operation_id, "position")
);
CREATE INDEX operation_item_event ON mesh.operation_item USING btree (event_id);
CREATE INDEX operation_item_open ON mesh.operation_item USING btree (member) WHERE (outcome IS NULL);

-- Sets that were shown and not yet acted upon, valid for minutes
create table mesh.operation_preview (
    token uuid not null,
    action text not null,
    -- Dead letters by id, or rows of the outbox by seq, in the order of the work
    members bigint[] not null,
    -- What was shown of them: a member that has changed since makes the token void
    digest bytea not null,
    expires_at timestamp with time zone not null,
    constraint operation_preview_action_check CHECK ((action = ANY (ARRAY['redrive'::text, 'discard'::text, 'retry'::text]))),
    constraint operation_preview_pkey PRIMARY KEY (token)
);

-- Facts that are committed and not yet acknowledged by the stream
create table mesh.outbox (
    bucket_group smallint not null,
    seq bigint not null generated always as identity,
    event_id uuid not null,
    subject text not null,
    event_type text not null,
    partition_key text not null,
    key_version bigint not null,
    -- JSON array of [name, value]; ce-time and ce-sequence are added from the columns
    headers text not null,
    payload bytea not null,
    -- Start of the business transaction by the clock of the database (ce-time)
    occurred_at timestamp with time zone not null default now(),
    -- For the lag metric only, never for an order
    created_at timestamp with time zone not null default clock_timestamp(),
    attempts integer not null default 0,
    last_error text,
    -- Where the stream had stored the fact before it lost it, 0 when the whole stream was replaced; null when it never was
    lost_sequence bigint,
    constraint outbox_bucket_group_check CHECK (((bucket_group >= 0) AND (bucket_group <= 15))),
    constraint outbox_pkey PRIMARY KEY (bucket_group, seq)
);

-- Facts that the relay gave up, with the error; redrivable
create table mesh.outbox_dead (
    bucket_group smallint not null,
    seq bigint not null,
    event_id uuid not null,
    subject text not null,
    event_type text not null,
    partition_key text not null,
    key_version bigint not null,
    headers text not null,
    payload bytea not null,
    occurred_at timestamp with time zone not null,
    created_at timestamp with time zone not null,
    attempts integer not null,
    error text not null,
    died_at timestamp with time zone not null default clock_timestamp(),
    constraint outbox_dead_pkey PRIMARY KEY (bucket_group, seq)
);

-- Leases of the 16 bucket groups, by the clock of the database
create table mesh.outbox_lease (
    bucket_group smallint not null,
    owner uuid,
    epoch bigint not null default 0,
    expires_at timestamp with time zone not null default '-infinity'::timestamp with time zone,
    constraint outbox_lease_pkey PRIMARY KEY (bucket_group)
);

-- Relays that are alive; the fair share of leases follows from their number
create table mesh.outbox_relay (
    owner uuid not null,
    label text not null,
    expires_at timestamp with time zone not null,
    constraint outbox_relay_pkey PRIMARY KEY (owner)
);

-- Facts that the stream acknowledged, with where and when; dropped by partition
create table mesh.outbox_sent (
    bucket_group smallint not null,
    seq bigint not null,
    event_id uuid not null,
    subject text not null,
    event_type text not null,
    partition_key text not null,
    key_version bigint not null,
    headers text not null,
    payload bytea not null,
    occurred_at timestamp with time zone not null,
    created_at timestamp with time zone not null,
    attempts integer not null,
    stream text not null,
    stream_created timestamp with time zone not null,
    stream_sequence bigint not null,
    sent_at timestamp with time zone not null default clock_timestamp(),
    constraint outbox_sent_stream_sequence_check CHECK ((stream_sequence > 0))
) partition by RANGE (sent_at);
CREATE INDEX outbox_sent_by_time ON ONLY mesh.outbox_sent USING btree (sent_at);
CREATE INDEX outbox_sent_event_id ON ONLY mesh.outbox_sent USING btree (event_id);

-- The latest rebuild of each subscriber. No delivery is claimed while it is resetting or feeding
create table mesh.rebuild (
    subscriber text not null,
    run integer not null default 1,
    state text not null default 'resetting'::text,
    -- The tables were reset, by this run or an earlier one, and are not yet filled again
    is_incomplete boolean not null default false,
    requested_by text not null,
    reason text not null,
    requested_at timestamp with time zone not null default now(),
    stream_created timestamp with time zone,
    first_sequence bigint not null default 1,
    next_sequence bigint not null default 1,
    last_sequence bigint not null default 0,
    -- Events that became dead letters instead of being applied
    set_aside bigint not null default 0,
    error text,
    constraint rebuild_pkey PRIMARY KEY (subscriber),
    constraint rebuild_state_check CHECK ((state = ANY (ARRAY['resetting'::text, 'feeding'::text, 'finished'::text, 'failed'::text])))
);

-- The last comparison of the outbox with the stream, and whether another one is wanted
create table mesh.reconcile_state (
    only_row boolean not null default true,
    requested_at timestamp with time zone,
    stream_created timestamp with time zone,
    -- The last sequence of the stream when it was last looked at
    last_sequence bigint,
    -- Everything that was sent before it was in the stream, or was published again
    verified_at timestamp with time zone,
    cause text,
    started_at timestamp with time zone,
    finished_at timestamp with time zone,
    checked bigint not null default 0,
    lost bigint not null default 0,
    republished bigint not null default 0,
    republished_total bigint not null default 0,
    error text,
    constraint reconcile_state_only_row_check CHECK (only_row),
    constraint reconcile_state_pkey PRIMARY KEY (only_row)
);

-- Requests that started or joined a flow, kept as long as the published events
create table mesh.request (
    -- The first event that the request published
    event_id uuid not null,
    -- JSON with the route, the path parameters and the body; never a header
    request text not null,
    recorded_at timestamp with time zone not null default now(),
    -- The flow of a request that published nothing. Its event_id is the id that its first event would have had
    flow_id uuid,
    constraint request_pkey PRIMARY KEY (event_id)
);
CREATE INDEX request_flow ON mesh.request USING btree (flow_id) WHERE (flow_id IS NOT NULL);
CREATE INDEX request_recorded_at ON mesh.request USING btree (recorded_at);

-- The state of each saga, by key
create table mesh.saga_state (
    saga text not null,
    key text not null,
    -- Null stands for the default state, while the first step holds the lock
    state json,
    -- The version of the type that wrote the state
    version integer not null default 1,
    -- How many steps have run on the state
    steps bigint not null default 0,
    -- Null until the saga ends. Then its last step or last scheduled event, from which retention counts
    quiet_from timestamp with time zone,
    -- Of an ended saga: the subscribers whose dead letters may concern it under another key
    keyed_by_field text[],
    constraint saga_state_pkey PRIMARY KEY (saga, key)
);
CREATE INDEX saga_state_quiet_from ON mesh.saga_state USING btree (quiet_from) WHERE (quiet_from IS NOT NULL);

-- The row of saga_state as each delivery found it, for captures
create table mesh.saga_step (
    event_id uuid not null,
    subscriber text not null,
    saga text not null,
    key text not null,
    state json,
    version integer not null,
    steps bigint not null,
    handled_at timestamp with time zone not null default clock_timestamp(),
    constraint saga_step_pkey PRIMARY KEY (event_id, subscriber)
);
CREATE INDEX saga_step_handled_at ON mesh.saga_step USING btree (handled_at);

-- Events that move to the outbox when they are due, by the clock of the database
create table mesh.scheduled (
    id bigint not null generated always as identity,
    due_at timestamp with time zone not null,
    -- <domain>.<event>, without a major version
    event text not null,
    partition_key text not null,
    flow_id uuid not null,
    cause_id uuid,
    emitter text not null,
    -- This and the next four: one element for each dual-published version, the oldest first
    event_ids uuid[] not null,
    subjects text[] not null,
    event_types text[] not null,
    headers text[] not null,
    payloads bytea[] not null,
    constraint scheduled_pkey PRIMARY KEY (partition_key, due_at, id)
);
CREATE INDEX scheduled_due_at ON mesh.scheduled USING btree (due_at);
CREATE INDEX scheduled_flow_id ON mesh.scheduled USING btree (flow_id) WHERE ((flow_id)::text <> partition_key);

-- The one service that this database belongs to
create table mesh.service (
    only_row boolean not null default true,
    name text not null,
    -- Tells whether two addresses lead to the same database, or to a copy of it
    database_id uuid not null default gen_random_uuid(),
    constraint service_only_row_check CHECK (only_row),
    constraint service_pkey PRIMARY KEY (only_row)
);

-- The state of a subscriber that its replicas share
create table mesh.subscriber (
    -- A subscriber; SUBSCRIBER@HASH for the rate of one tenant; empty for the queued deliveries
    name text not null,
    paused_at timestamp with time zone,
    paused_by text,
    pause_reason text,
    -- The first start that its rate limit has not given out
    next_start_at timestamp with time zone not null default '-infinity'::timestamp with time zone,
    -- The replica that runs its parked deliveries or its rebuild, until expires_at
    owner uuid,
    expires_at timestamp with time zone not null default '-infinity'::timestamp with time zone,
    -- Its dead letters hold back their keys for every other subscriber that has this set
    keeps_key_order boolean not null default false,
    -- When a replica that has the subscriber last confirmed keeps_key_order
    seen_at timestamp with time zone not null default '-infinity'::timestamp with time zone,
    constraint subscriber_pkey PRIMARY KEY (name)
);
CREATE INDEX subscriber_in_key_order ON mesh.subscriber USING btree (name) WHERE keeps_key_order;

-- Who does the work that is done once for all replicas, by the clock of the database
create table mesh.task_lease (
    task text not null,
    owner uuid,
    epoch bigint not null default 0,
    expires_at timestamp with time zone not null default '-infinity'::timestamp with time zone,
    constraint task_lease_pkey PRIMARY KEY (task)
);

create view mesh.outbox_events as
    select event_id as id, split_part(event_type, '.', 1) as aggregate_type, partition_key as aggregate_id, event_type,
           payload, created_at, null::timestamptz as published_at, attempts as retry_count, 'PENDING'::text as status
    from mesh.outbox
    union all
    select event_id, split_part(event_type, '.', 1), partition_key, event_type, payload, created_at, sent_at, attempts,
           'PUBLISHED'
    from mesh.outbox_sent
    union all
    select event_id, split_part(event_type, '.', 1), partition_key, event_type, payload, created_at, null, attempts,
           'FAILED'
    from mesh.outbox_dead;

CREATE OR REPLACE FUNCTION mesh.add_writes(finding jsonb, published text)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
declare
    by_table  jsonb := finding -> 'by_table';
    documents jsonb;
    wanted    record;
    entry     jsonb;
    keys      jsonb;
    rows      jsonb;
    written   jsonb;
    deleted   jsonb;
begin
    documents := (finding -> 'input') || published::jsonb || jsonb_path_query_array(by_table, '$.*.found');
    for wanted in select *, name::regclass as relation from jsonb_to_recordset(finding -> 'tables') as _ (name text, keys jsonb) loop
        entry := coalesce(by_table -> wanted.name, '{}');
        -- The key of a new row may only be in the handler's events. A replay must know that row, so as not to load it beforehand.
        keys := case when mesh.may_have_inserted(wanted.relation) then mesh.key_values(wanted.keys, documents) else entry -> 'keys' end;
        continue when keys is null;
        select coalesce(jsonb_agg(content), '[]'),
               jsonb_agg(content) filter (where content::jsonb not in (select jsonb_array_elements(entry -> 'found'))
                                            and mesh.is_own_write(writer))
        into rows, written from mesh.select_rows(wanted.relation, keys);
        deleted := mesh.missing_rows(wanted.relation, nullif(entry -> 'found', rows), rows);
        if written is not null then
            entry := entry || jsonb_build_object('written', written);
            documents := documents || written;
        end if;
        if deleted is not null then
            entry := entry || jsonb_build_object('deleted', deleted);
        end if;
        if entry <> '{}' then
            by_table := by_table || jsonb_build_object(wanted.name, entry);
        end if;
    end loop;
    return by_table;
exception when others then
    return null;
end
$function$;

-- Claims the key of a request and returns its ticket, or else the answer that it gets without running
CREATE OR REPLACE FUNCTION mesh.admit_request(service text, sent mesh.sent_request, OUT ticket jsonb, OUT answer text)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
declare
    inherited   jsonb;
    problem     text;
    fingerprint bytea;
    claim       record;
    key         text;
    digest      text;
    path        json;
    recorded    text;
begin
    if sent.context <> '{}' then
        select jsonb_object_agg('ce-ctx' || name, value),
               case when not bool_and(length(name) <= 17 and name collate "C" ~ '^[a-z0-9]+$' and mesh.is_header_token(value))
                        then 'a context value must be 1 to 128 visible ASCII characters without % and ", and its name 1 to 17 '
                             'lower-case letters and digits'
                    when count(*) > 8 or sum(length(name) + length(value)) > 512
                        then 'the context may have at most 8 values, and 512 bytes of names and values' end
        into inherited, problem from jsonb_each_text(sent.context) as _ (name, value);
        if problem is not null and sent.route is null then
            perform mesh.refuse(problem);
        elsif problem is not null then
            answer := mesh.problem(400, 'bad-request', problem);
            return;
        end if;
    end if;

    if sent.idempotency_key is not null and sent.rerun is null then
        -- `jsonb` sorts the fields, so neither their order nor the spacing counts.
        fingerprint := sha256(convert_to(jsonb_build_array(
            split_part(sent.route, ' ', 1), sent.operation, nullif(sent.path, '{}'), sent.body::jsonb, inherited)::text, 'UTF8'));
        claim := mesh.claim_key(sent.operation, sent.idempotency_key, fingerprint);
        if claim.answer is not null then
            answer := claim.answer;
            return;
        end if;
        key := claim.key;
        digest := claim.digest;
    end if;

    if sent.recorded and sent.route is not null and sent.rerun is null then
        -- The form of the runtime's `Record`. A path's parameters are text.
        if sent.path <> '{}' then
            path := (select json_object_agg(name, value) from jsonb_each_text(sent.path) as _ (name, value) where value is not null);
        end if;
        recorded := '{' || concat_ws(',', '"mesh.route":' || to_json(sent.route), '"mesh.path":' || path, '"mesh.body":' || sent.body) || '}';
    end if;
    ticket := jsonb_strip_nulls(jsonb_build_object(
        'service', service, 'subscriber', sent.operation, 'emitter', sent.operation,
        'root', coalesce(mesh.parse_uuid(sent.rerun), mesh.uuid_v7()), 'digest', digest, 'inherited', inherited,
        'traceparent', case when length(sent.traceparent) = 55 and sent.traceparent ~ '^00-[0-9a-f]+-[0-9a-f]+-[0-9a-f][0-9a-f]$'
                            then sent.traceparent end,
        'key', key, 'fingerprint', encode(fingerprint, 'hex'), 'record', recorded));
end
$function$;

-- Publishes, schedules and cancels for the claimed deliveries or request, and stores the reply
CREATE OR REPLACE FUNCTION mesh.apply(work text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
declare
    current    constant text := coalesce(current_setting('mesh.delivery', true), '');
    ticket     constant jsonb := nullif(current, '');
    is_request constant boolean := ticket ? 'root';
    tickets    constant text[] := case when is_request then array[current]
                                       else string_to_array(current_setting('mesh.deliveries', true), chr(10)) end;
    is_held    boolean;
    own        jsonb;
    place      bigint;
    ordinal    integer;
    checked    text;
    schema     jsonb;
    problem    text;
    outcome    json;
    lists      json;
    listed     record;
    effect     mesh.effect;
    version    mesh.staged;
    events     mesh.staged[];
    guard      refcursor := 'mesh_awaits_apply';
    setting    text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or the reply has a NUL character or a lone surrogate in a string');
    end if;
    outcome := work;
    lists := outcome -> 'effects';
    if (json_typeof(lists) = 'array' and json_array_length(lists) = nullif(cardinality(tickets), 0)) is not true then
        raise exception 'mesh.apply: call it once after mesh.claim_all or mesh.claim_request, in the same transaction, with one list '
                        'of `effects` for each delivery' using errcode = 'object_not_in_prerequisite_state';
    end if;

    for listed in
        select list.place, json_populate_recordset(null::mesh.sent_effect, list.json) as sent
        from json_array_elements(lists) with ordinality as list (json, place)
    loop
        -- Only in a batch can no trigger publish, so that the events can be counted here. A request's ticket gains its first event.
        if cardinality(tickets) = 1 then
            own := current_setting('mesh.delivery');
        elsif place is distinct from listed.place then
            place := listed.place;
            own := tickets[place];
            ordinal := 0;
        end if;
        effect := mesh.stage_effect(listed.place, own, ordinal, listed.sent, (events[1]).key);
        if effect.action = 'cancel' then
            perform mesh.cancel_scheduled(effect.event, effect.key);
            continue;
        end if;
        if ordinal is not null then
            ordinal := ordinal + 1;
            if checked is distinct from (listed.sent).type then
                checked := (listed.sent).type;
                select e.schema into schema from mesh.declaration d, mesh.declared_event e
                where e.event_type = checked and (d.paused_until is null or d.paused_until < now());
            end if;
            problem := mesh.schema_problem((listed.sent).data::jsonb, schema, 'body');
            if problem is not null then
                perform mesh.refuse('the schema of ' || checked || ' refuses this body: ' || problem);
            end if;
        end if;
        if effect.action = 'schedule' then
            perform mesh.schedule_staged(effect.versions, effect.due, effect.flow, effect.caused_by, effect.emitter);
            continue;
        end if;
        if is_held is null then
            is_held := exists (select from mesh.held_event);
        end if;
        foreach version in array effect.versions loop
            if not is_held or not mesh.settle_held(version) then
                events := array_append(events, version);
            end if;
        end loop;
    end loop;
    if events is not null then
        perform mesh.insert_staged(events);
    end if;

    if ticket ? 'outer' then
        setting := set_config('mesh.delivery', ticket ->> 'outer', true);
        if ticket ->> 'outer' <> '' then
            return '{"commit":true}';
        end if;
    elsif is_request then
        -- A trigger may have published the first event.
        perform mesh.finish_request(ticket, outcome -> 'reply', coalesce((ticket ->> 'id')::uuid, (events[1]).id));
    else
        setting := set_config('mesh.deliveries', '', true);
        if ticket ? 'redo' then
            perform mesh.finish_redo(ticket);
        elsif ticket ? 'rehearsal' then
            return json_build_object('commit', false, 'answer', json_build_object('events', mesh.finish_rehearsal(ticket)));
        end if;
    end if;
    if 'false' <> any (tickets) then
        close guard;
    end if;
    return '{"commit":true}';
end
$function$;

-- Applies the effects, replies and saga states of a batch, and releases the claims that it has left
CREATE OR REPLACE FUNCTION mesh.apply_batch(work text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_hashjoin TO 'off'
 SET enable_mergejoin TO 'off'
AS $function$
declare
    tickets constant jsonb[] := string_to_array(nullif(current_setting('mesh.deliveries', true), ''), chr(10))::jsonb[];
    first   constant jsonb := (array_remove(tickets, 'false'))[1];
    members json[];
    effects mesh.effect[];
    kinds   record;
    setting text;
begin
    if mesh.has_bad_escape(work) then
        perform mesh.refuse('an event or a reply has a NUL character or a lone surrogate in a string');
    end if;
    members := array(select json_array_elements(work::json));
    if (cardinality(members) = cardinality(tickets) or cardinality(members) < cardinality(tickets) and first ?| '{batch,root}')
       is not true or first ?| '{letter,reset,redo,rehearsal}' then
        raise exception 'mesh.apply_batch: call it once after mesh.claim_all or mesh.claim_requests, in the same transaction, with an '
                        'object for each member of the batch' using errcode = 'object_not_in_prerequisite_state';
    end if;

    effects := mesh.stage_effects(tickets, members);
    select bool_or(e.is_valid is not true or exists (select from mesh.held_event h where h.partition_key = e.key offset 0)) as is_refused,
           bool_or(e.action = 'publish') as publishes, bool_or(e.action <> 'publish') as schedules
    into kinds from unnest(effects) e;
    if kinds.is_refused then
        perform mesh.refuse('an effect of the batch is invalid, or its key is held: run each member alone');
    end if;
    if kinds.schedules then
        perform mesh.apply_schedules(effects);
    end if;
    if kinds.publishes then
        perform mesh.insert_staged(array(
            select v from unnest(effects) with ordinality e, lateral unnest(e.versions) v where e.action = 'publish'));
    end if;

    if first ? 'root' then
        perform mesh.finish_requests(tickets, members, effects);
    elsif cardinality(members) < cardinality(tickets) then
        delete from mesh.inbox i using unnest(tickets[cardinality(members) + 1:]) as ticket
        where i.event_id = (ticket ->> 'occurrence')::uuid and i.subscriber = ticket ->> 'subscriber';
    end if;
    if first ? 'step' then
        perform mesh.save_sagas(tickets, array(select member -> 'saga' from unnest(members) as member));
    end if;

    setting := set_config('mesh.deliveries', '', true);
    if first is not null then
        execute 'close mesh_awaits_apply';
    end if;
    return 'null';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.apply_schedules(effects mesh.effect[])
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_hashjoin TO 'off'
 SET enable_mergejoin TO 'off'
AS $function$
begin
    delete from mesh.scheduled s using unnest(effects) e
    where e.action = 'cancel' and s.partition_key = any (mesh.spellings(e.key)) and s.event = e.event;

    with kept as (
        select e.* from (
            select *, max(ordinality) filter (where action = 'cancel') over (
                          partition by event, case when cardinality(mesh.spellings(key)) > 1 then lower(key) else key end) as cancelled_at
            from unnest(effects) with ordinality where action <> 'publish'
        ) as e
        where e.action = 'schedule' and e.ordinality > coalesce(e.cancelled_at, 0)
          -- When a lost transaction is repeated late, the stream may already hold what it scheduled.
          and not exists (select from mesh.outbox_sent s where s.event_id = (e.versions[1]).id offset 0)
    ), keyed as (
        insert into mesh.key_version (partition_key, version)
        select distinct key, 0 from kept
        where not exists (select from mesh.key_version k where k.partition_key = kept.key offset 0) order by key
        on conflict do nothing
    )
    insert into mesh.scheduled
        (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
    select due, event, key, flow, caused_by, emitter, columns.*
    from kept, lateral (select array_agg(v.id), array_agg('evt.' || v.event_type || '.' || v.bucket), array_agg(v.event_type),
                               array_agg(v.headers), array_agg(convert_to(v.body, 'UTF8'))
                        from unnest(versions) v) as columns
    order by kept.ordinality;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.await_apply()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    execute 'declare mesh_awaits_apply cursor with hold for select mesh.refuse_commit()';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.awaits_recovery()
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
declare
    history record;
begin
    select lineage, noticed_at is not null and recovered_at is null as is_recovering into history
    from mesh.history where checkpoint is not null and (incarnation = mesh.incarnation()) is not true;
    if not found then
        return false;
    end if;
    return history.is_recovering or (history.lineage = mesh.lineage()) is not true
           or pg_catalog.clock_timestamp() < pg_catalog.pg_postmaster_start_time() + interval '10 seconds';
end
$function$;

-- How many more handlers that may open a subtransaction can run before their batch has to ask again
CREATE OR REPLACE FUNCTION mesh.batch_room(handlers text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    -- The rest of the 64 are left for the statements that end the batch.
    most        constant integer := 62;
    used        constant integer := mesh.count_subtransactions();
    per_handler constant integer := greatest(1, ceil(used::numeric / greatest(1, handlers::integer)));
    fitting     constant integer := greatest(0, most - used) / per_handler;
begin
    -- Only half of those that fit may run, since later handlers may need more than the earlier ones.
    return ceil(fitting / 2.0);
end
$function$;

-- Prepares the claimed batch for its handlers, and locks the states of its steps
CREATE OR REPLACE FUNCTION mesh.begin_batch(wants_survey text)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
declare
    tickets  constant text[] := pg_catalog.string_to_array(pg_catalog.current_setting('mesh.deliveries'), pg_catalog.chr(10));
    first    constant jsonb := (pg_catalog.array_remove(tickets, 'false'))[1];
    is_plain constant boolean := mesh.has_plain_schema();
    survey   constant json := case when wants_survey::boolean or not is_plain then mesh.survey_session() end;
begin
    -- A handler that waits for a lock holds up the others. It waits without this limit when it runs alone.
    set local lock_timeout = '100ms';
    return pg_catalog.json_build_object('is_plain', is_plain, 'survey', survey, 'within_ms', first -> 'batch',
                                        'states', case when first ? 'step' then mesh.lock_sagas(tickets::jsonb[]) end);
end
$function$;

CREATE OR REPLACE FUNCTION mesh.blocked(subscriber text, key text, event_id uuid)
 RETURNS SETOF boolean
 LANGUAGE sql
 STABLE
AS $function$
    select true
    where case when exists (select from mesh.dead_letter d where d.partition_key = key and d.discarded_at is null offset 0)
               then (mesh.obstacle(subscriber, key, event_id)).behind is not null end
$function$;

CREATE OR REPLACE FUNCTION mesh.body_problem(body json)
 RETURNS text
 LANGUAGE plpgsql
 STABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET standard_conforming_strings TO 'on'
AS $function$
declare
    bytes   constant integer := length(convert_to(body::text, 'UTF8'));
    -- Without escaped backslashes, each one that is left begins an escape.
    escapes constant text := lower(replace(body::text, E'\\\\', '_'));
begin
    if bytes > 61440 then
        return format('the body has %s bytes, at most 61440 are allowed', bytes);
    elsif json_typeof(body) <> 'object' then
        return 'the body is not one JSON object';
    elsif strpos(escapes, E'\\u0000') > 0 then
        return 'the body has a NUL character in a string';
    elsif regexp_replace(escapes, '[\\]ud[89ab]..[\\]ud[c-f]..', '', 'g') ~ '[\\]ud[89a-f]' then
        return 'the body has a lone surrogate in a string';
    end if;
    return (
        with recursive node (path, value, depth, is_repeated) as (
            select '$', body, 1, false
            union all
            select n.path || child.step, child.value, n.depth + 1, child.is_repeated
            from node n cross join lateral (
                select '.' || key, value, count(*) over (partition by key collate "C") > 1
                from json_each(case when json_typeof(n.value) = 'object' then n.value end)
                union all
                select '[' || (place - 1) || ']', value, false
                from json_array_elements(case when json_typeof(n.value) = 'array' then n.value end)
                     with ordinality as element (value, place)
            ) as child (step, value, is_repeated)
            where n.depth <= 32
        )
        select format(problem, path)
        from node cross join lateral (
            select case
                when is_repeated then 'the body has the field %s twice'
                when json_typeof(value) = 'null' then 'the body has null at %s: leave the field out instead'
                when json_typeof(value) in ('object', 'array') and depth > 32 then 'the body is nested deeper than 32 at %s'
                when json_typeof(value) <> 'number' then null
                -- `numeric` has an end as well.
                when value::text ~ '[eE][+]?0*[1-9][0-9]{4}' then 'the body has a number out of range at %s'
                when value::text ~ '[eE]-0*[1-9][0-9]{4}' then null
                when abs(value::text::numeric) > case when value::text ~ '[.eE]' then 1.7976931348623158e308
                                                      else 9007199254740991 end
                    then 'the body has a number out of range at %s'
            end
        ) as found (problem)
        where problem is not null
        limit 1
    );
end
$function$;

CREATE OR REPLACE FUNCTION mesh.bucket(key text)
 RETURNS integer
 LANGUAGE plpgsql
 STABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    bytes constant bytea := convert_to(key, 'UTF8');
    hash  bigint := 2166136261;
begin
    for i in 0 .. length(bytes) - 1 loop
        hash := ((hash # get_byte(bytes, i)) * 16777619) & 4294967295;
    end loop;
    return hash % 64;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.cancel_scheduled(event_type text, key anynonarray)
 RETURNS integer
 LANGUAGE sql
AS $function$select mesh.cancel_scheduled(event_type, key::pg_catalog.text)$function$;

-- Cancels the scheduled events of a type, in any major version, and key. Returns how many
CREATE OR REPLACE FUNCTION mesh.cancel_scheduled(event_type text, key text)
 RETURNS integer
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    name      constant text := substring(event_type collate "C" from '^([a-z0-9_]+[.][a-z0-9_]+)(?:[.]v[0-9]+)?$');
    spellings constant text[] := mesh.spellings(key);
    cancelled integer;
begin
    if name is null or key is null then
        raise exception 'mesh.cancel_scheduled: give a type of the form <domain>.<event>, and a key'
            using errcode = 'invalid_parameter_value';
    end if;
    delete from mesh.scheduled where partition_key = any (spellings) and event = name;
    get diagnostics cancelled = row_count;
    if cancelled = 0 and exists (select from mesh.declaration where paused_until is null or paused_until < now())
       and not exists (select from mesh.declared_event e where starts_with(e.event_type, name || '.')) then
        raise exception 'mesh.cancel_scheduled: % is not declared: correct it; subscribers.toml declares %', name,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)
            using errcode = 'invalid_parameter_value';
    end if;
    return cancelled;
end
$function$;

-- Records a delivery in the inbox, in the transaction of the caller. False for a duplicate
CREATE OR REPLACE FUNCTION mesh.claim(cause jsonb, subscriber text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
begin
    -- A program that inserted its claims itself has recorded the unscoped id.
    insert into mesh.inbox (event_id, subscriber)
    select c.occurrence, claim.subscriber
    from mesh.read_cause(cause) c
    where not exists (select from mesh.inbox i where i.event_id = c.unscoped and i.subscriber = claim.subscriber)
    on conflict do nothing;
    return found;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.claim(delivery anynonarray)
 RETURNS boolean
 LANGUAGE sql
AS $function$select mesh.claim(pg_catalog.to_jsonb(delivery) operator(pg_catalog.#>>) '{}')$function$;

-- Claims a delivery of the sidecar, in the transaction of the caller. On false, do nothing
CREATE OR REPLACE FUNCTION mesh.claim(delivery text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    ticket     constant jsonb := case when starts_with(delivery, '{') then delivery::jsonb end;
    occurrence constant uuid := ticket ->> 'occurrence';
    name       constant text := ticket ->> 'subscriber';
    is_redrive constant boolean := ticket ? 'letter';
    setting    text;
begin
    if occurrence is null or name is null then
        raise exception 'mesh.claim: pass the attribute `delivery` of the event that the sidecar has posted'
            using errcode = 'invalid_parameter_value';
    end if;
    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    if (ticket ->> 'server')::numeric <> extract(epoch from pg_postmaster_start_time()) then
        setting := set_config('mesh.delivery', 'false', true);
        return false;
    end if;
    setting := set_config('mesh.delivery', delivery, true);
    if is_redrive then
        if not mesh.reopen_dead_letter(ticket -> 'letter') then
            setting := set_config('mesh.delivery', 'false', true);
            return false;
        end if;
    end if;
    insert into mesh.inbox (event_id, subscriber, content)
    select occurrence, name, (ticket ->> 'content')::bigint
    where is_redrive or not exists (select from mesh.dead_letter
                                    where subscriber = name and partition_key = ticket ->> 'key' and state <> 'discarded')
    on conflict do nothing;
    if not found then
        setting := set_config('mesh.delivery', 'false', true);
        return false;
    end if;
    if (ticket ->> 'attempt')::bigint > 1 then
        delete from mesh.delivery_attempt where event_id = occurrence and subscriber = name;
    end if;
    -- A program that hangs would otherwise hold the claim, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', ticket ->> 'timeout_ms', true);
    end if;
    return true;
end
$function$;

-- Claims the deliveries of one request of the sidecar, in the transaction of the caller
CREATE OR REPLACE FUNCTION mesh.claim_all(deliveries text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
declare
    list       constant jsonb := case when starts_with(ltrim(deliveries), '[') then deliveries::jsonb else '[]' end;
    size       constant integer := jsonb_array_length(list);
    server     constant numeric := extract(epoch from pg_postmaster_start_time());
    lines      text[];
    ticket     jsonb;
    tickets    jsonb[];
    first      jsonb;
    name       text;
    is_valid   boolean;
    is_stale   boolean;
    is_blocked boolean;
    claimed    uuid[];
    id         uuid;
    seeds      text[];
    setting    text;
begin
    for place in 1 .. size loop
        lines[place] := list ->> (place - 1);
        ticket := case when starts_with(lines[place], '{') then lines[place]::jsonb end;
        tickets[place] := ticket;
        name := coalesce(name, ticket ->> 'subscriber');
        is_valid := ticket ->> 'subscriber' = name and ticket ? 'occurrence' and (size = 1 or not ticket ?| '{letter,reset,redo}');
        exit when is_valid is not true;
        is_stale := is_stale or (ticket ->> 'server')::numeric <> server;
    end loop;
    if is_valid is not true then
        raise exception 'mesh.claim_all: pass a JSON list of the attributes `delivery` of one request of the sidecar'
            using errcode = 'invalid_parameter_value';
    end if;
    first := tickets[1];
    -- The sidecar has posted such a delivery without asking the database, so the claim makes the sidecar's checks.
    if first ? 'incarnation' then
        is_stale := is_stale or first ->> 'incarnation' is distinct from mesh.incarnation();
        is_blocked := exists (select from mesh.blocked(name, first ->> 'key', (first ->> 'occurrence')::uuid))
                      or exists (select from mesh.subscriber s where s.name = first ->> 'subscriber' and s.paused_at is not null);
    end if;

    -- A server that has restarted or taken over since may have lost transactions, and has to be compared with the stream first.
    if is_stale or is_blocked then
        claimed := null;
    elsif first ? 'letter' then
        claimed := case when mesh.claim_letter(lines[1]) then array[first ->> 'occurrence'] end;
    elsif first ? 'reset' then
        claimed := case when mesh.claim_reset(first -> 'reset') then array[first ->> 'occurrence'] end;
    elsif first ? 'rebuild' then
        with inserted as (
            insert into mesh.inbox as i (event_id, subscriber, content, rebuild)
            select distinct on (1) (t ->> 'occurrence')::uuid, name, (t ->> 'content')::bigint, r.run
            from unnest(tickets) as t, mesh.rebuild r
            where r.subscriber = name and r.run = (t ->> 'rebuild')::integer and r.state = 'feeding'
            order by 1
            on conflict (event_id, subscriber) do update set rebuild = excluded.rebuild
            where coalesce(i.rebuild, 0) < excluded.rebuild and i.no_effect is distinct from 'dead_letter'
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
    else
        -- In a fixed order, so that two transactions that claim the same deliveries cannot deadlock.
        with inserted as (
            insert into mesh.inbox (event_id, subscriber, content)
            select (t ->> 'occurrence')::uuid, name, (t ->> 'content')::bigint
            from unnest(tickets) as t
            where not exists (select from mesh.dead_letter l
                              where l.subscriber = name and l.partition_key = t ->> 'key' and l.state <> 'discarded' offset 0)
              and not exists (select from mesh.dead_letter l
                              where l.partition_key = t ->> 'key' and l.is_queued and l.state = 'parked' offset 0)
              and not exists (select from mesh.rebuild r where r.subscriber = name and r.state in ('resetting', 'feeding'))
            order by 1
            on conflict do nothing
            returning event_id
        )
        select array_agg(event_id) into claimed from inserted;
    end if;

    if claimed is not null then
        perform mesh.await_apply();
    end if;
    for place in 1 .. size loop
        ticket := tickets[place];
        id := ticket ->> 'occurrence';
        if id = any (claimed) then
            claimed := array_remove(claimed, id);
            seeds[place] := '{"seed":"' || mesh.seed_of(ticket) || '"}';
            if (ticket ->> 'attempt')::bigint > 1 then
                delete from mesh.delivery_attempt where event_id = id and subscriber = name;
            end if;
        else
            seeds[place] := 'null';
            lines[place] := 'false';
        end if;
    end loop;
    setting := set_config('mesh.deliveries', array_to_string(lines, chr(10)), true);
    setting := set_config('mesh.delivery', case when size = 1 then lines[1] else '"batch"' end, true);
    -- A program that hangs would otherwise hold the claims, and block every retry, for ever.
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', first ->> 'timeout_ms', true);
    end if;
    return '[' || array_to_string(seeds, ',') || ']';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.claim_key(operation text, header text, fingerprint bytea, OUT key text, OUT digest text, OUT answer text)
 RETURNS record
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
#variable_conflict use_variable
declare
    malformed constant text := 'must be 1 to 255 visible ASCII characters';
    reused    constant text := 'was used for a request that differs in its path or body, or in its context';
    lock      text;
    stored    mesh.idempotency;
    headers   jsonb;
begin
    key := btrim(header, ' ' || chr(9));
    if starts_with(key, '"') then
        key := regexp_replace(substring(key from E'^"((?:[^"\\\\]|\\\\["\\\\])*)"$'), E'\\\\(.)', E'\\1', 'g');
    end if;
    if (length(key) <= 255 and key collate "C" ~ '^[!-~]+$') is not true then
        answer := mesh.problem(400, 'bad-request', 'Idempotency-Key ' || malformed, 'Idempotency-Key', malformed);
        return;
    end if;
    lock := concat_ws(chr(31), 'mesh/http', operation, key);
    digest := mesh.digest(convert_to(lock, 'UTF8')) || '.' || mesh.digest(convert_to(lock, 'UTF8') || fingerprint);
    if not pg_try_advisory_xact_lock(hashtextextended(lock, 0)) then
        answer := mesh.problem(409, 'request-in-progress',
                               'a request with this Idempotency-Key is still running; its reply can be had by repeating it');
        return;
    end if;
    -- Recovery stores the key of a lost request under its digest. With `in`, a plan from an empty table might read all keys.
    select i.* into stored
    from (values (key), ('restored ' || split_part(digest, '.', 1))) as wanted (spelling),
         lateral (select * from mesh.idempotency i where i.operation = operation and i.key = wanted.spelling offset 0) as i;
    if not found then
        return;
    elsif stored.fingerprint not in (fingerprint, convert_to(split_part(digest, '.', 2), 'UTF8')) then
        answer := mesh.problem(422, 'idempotency-key-reused', 'this Idempotency-Key ' || reused, 'Idempotency-Key', reused);
        return;
    end if;
    select jsonb_object_agg(pair ->> 0, pair -> 1) into headers from jsonb_array_elements(stored.headers::jsonb) as pair;
    answer := '{"replayed":true,"reply":{' || concat_ws(',',
        '"status":' || stored.status, '"location":' || (headers -> 'location')::text,
        '"awaiting":' || (headers -> 'mesh-awaited-key')::text, '"body":' || nullif(convert_from(stored.body, 'UTF8'), '')) || '}}';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.claim_letter(delivery text)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    ticket constant jsonb := delivery;
begin
    if ticket ? 'rehearsal' then
        update mesh.dead_letter set state = 'dead', discarded_at = null, discarded_by = null, discard_reason = null
        where id = (ticket #>> '{letter,id}')::bigint and state = 'discarded';
    end if;
    if not mesh.claim(delivery) then
        return false;
    end if;
    -- Asked after writing to the inbox: a rebuild waits only for the transactions that have done so.
    if exists (select from mesh.rebuild where subscriber = ticket ->> 'subscriber' and state in ('resetting', 'feeding')) then
        raise exception 'mesh.claim_all: a rebuild of % has begun', ticket ->> 'subscriber' using errcode = 'object_in_use';
    end if;
    return true;
end
$function$;

-- Begins the redo of a lost request, in the transaction of the caller, or returns null if it is done
CREATE OR REPLACE FUNCTION mesh.claim_redo(delivery text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    ticket   constant jsonb := delivery;
    root     constant uuid := ticket ->> 'root';
    first    constant uuid := ticket #>> '{redo,events,0,id}';
    -- The stream has only digests of the `Idempotency-Key` and of the request, which `mesh.claim_key` looks for too.
    restored constant text := 'restored ' || split_part(ticket ->> 'digest', '.', 1);
    setting  text;
begin
    if root is null or first is null then
        raise exception 'mesh.claim_redo: pass the attribute `delivery` of the sidecar''s request' using errcode = 'invalid_parameter_value';
    end if;
    -- A request has no row in the inbox. Its events show that it is done, once a concurrent redo has ended.
    perform pg_advisory_xact_lock(hashtextextended('mesh/redo/' || root, 0));
    if (ticket ->> 'server')::numeric <> (select extract(epoch from pg_postmaster_start_time()))
       or exists (select from mesh.outbox where event_id = first union all select from mesh.outbox_sent where event_id = first) then
        return 'null';
    end if;
    delete from mesh.idempotency i where i.operation = ticket ->> 'subscriber' and i.key = restored;
    perform mesh.await_apply();
    setting := set_config('mesh.request', jsonb_build_object(
        'key', restored, 'fingerprint', encode(convert_to(split_part(ticket ->> 'digest', '.', 2), 'UTF8'), 'hex'))::text, true);
    setting := set_config('mesh.delivery', delivery, true);
    return '{"seed":"' || mesh.seed_of(ticket) || '"}';
end
$function$;

-- Begins a request, in the transaction of the caller, or returns the reply that it gets
CREATE OR REPLACE FUNCTION mesh.claim_request(request text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
AS $function$
declare
    service    constant text := (select name from mesh.service);
    -- A publisher may run inside a handler, whose ticket `mesh.apply` then puts back.
    enclosing  constant text := coalesce(current_setting('mesh.delivery', true), '');
    unverified constant text := 'the database was restarted or replaced, and has not been compared with the stream yet';
    sent       mesh.sent_request;
    admitted   record;
    ticket     jsonb;
    setting    text;
begin
    if mesh.has_bad_escape(request) then
        return mesh.problem(400, 'bad-request', 'the request has a NUL character or a lone surrogate');
    end if;
    sent := json_populate_record(null::mesh.sent_request, request::json);
    if service is null then
        perform mesh.refuse('this database belongs to no service yet: run `meshctl relay SERVICE migrate`');
    elsif sent.operation is null or sent.rerun is not null and mesh.parse_uuid(sent.rerun) is null then
        raise exception 'mesh.claim_request: pass a JSON object with `operation`, and `rerun` only as the sidecar has posted it'
            using errcode = 'invalid_parameter_value';
    elsif mesh.awaits_recovery() then
        if sent.route is null then
            raise exception 'mesh.claim_request: %', unverified using errcode = 'cannot_connect_now';
        end if;
        return mesh.problem(503, 'unavailable', unverified);
    end if;

    admitted := mesh.admit_request(service, sent);
    if admitted.answer is not null then
        return admitted.answer;
    end if;
    if sent.route is not null or enclosing = '' then
        perform mesh.await_apply();
    end if;
    -- The ticket is parsed for each event, so it leaves out what only `mesh.finish_request` needs.
    ticket := admitted.ticket - array['key', 'fingerprint', 'record'];
    if sent.route is null then
        ticket := ticket || jsonb_build_object('outer', enclosing);
    else
        setting := set_config('mesh.request', admitted.ticket::text, true);
    end if;
    setting := set_config('mesh.delivery', ticket::text, true);
    return '{"seed":"' || mesh.seed_of(ticket) || '"}';
end
$function$;

-- Begins the requests of a batch, except those that have to run alone
CREATE OR REPLACE FUNCTION mesh.claim_requests(requests text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
AS $function$
declare
    service constant text := (select name from mesh.service);
    sent    mesh.sent_request;
    ticket  jsonb;
    keys    text[] := '{}';
    lines   text[] := '{}';
    seeds   text[] := '{}';
    setting text;
begin
    if service is null or mesh.has_bad_escape(requests) or mesh.awaits_recovery() then
        return array_to_json(array_fill(null::text, array[json_array_length(requests::json)]));
    end if;

    for sent in select * from json_populate_recordset(null::mesh.sent_request, requests::json) loop
        ticket := case when sent.operation is not null and sent.route is not null and sent.rerun is null
                       then (mesh.admit_request(service, sent)).ticket end;
        -- The lock on a key does not keep out a second request of the same transaction.
        if ticket is null or ticket ->> 'key' = any (keys) then
            lines := array_append(lines, 'false');
            seeds := array_append(seeds, 'null');
        else
            keys := array_append(keys, ticket ->> 'key');
            lines := array_append(lines, ticket::text);
            seeds := array_append(seeds, '{"seed":"' || mesh.seed_of(ticket) || '"}');
        end if;
    end loop;

    if 'false' <> any (lines) then
        perform mesh.await_apply();
    end if;
    setting := set_config('mesh.deliveries', array_to_string(lines, chr(10)), true);
    setting := set_config('mesh.delivery', '"batch"', true);
    if current_setting('idle_in_transaction_session_timeout') = '0' then
        setting := set_config('idle_in_transaction_session_timeout', '30s', true);
    end if;
    return '[' || array_to_string(seeds, ',') || ']';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.claim_reset(reset jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
begin
    update mesh.rebuild
    set state = 'feeding', is_incomplete = true, stream_created = (reset ->> 'stream_created')::timestamptz,
        first_sequence = (reset ->> 'first')::bigint, next_sequence = (reset ->> 'first')::bigint,
        last_sequence = (reset ->> 'last')::bigint, set_aside = 0, error = null
    where reset -> 'subscribers' ? subscriber and run = (reset ->> 'run')::integer and state = 'resetting';
    return found;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.claimed_step()
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    ticket constant jsonb := nullif(current_setting('mesh.delivery', true), '');
begin
    if (ticket ? 'step') is not true then
        raise exception 'mesh.lock_saga and mesh.save_saga: call them after mesh.claim_all has claimed a step, in the same transaction'
            using errcode = 'object_not_in_prerequisite_state';
    end if;
    return ticket;
end
$function$;

CREATE OR REPLACE PROCEDURE mesh.clear_statistics()
 LANGUAGE plpgsql
AS $procedure$
declare
    stale      record;
    definition text;
begin
    for stale in
        select name, string_agg(format('alter %I type %s', attname, type), ', ') as changes
        from (select distinct coalesce(pg_partition_root(a.attrelid), a.attrelid)::regclass as name, a.attname,
                     format_type(a.atttypid, a.atttypmod) as type
              from pg_stats s
              join pg_attribute a on (a.attrelid, a.attname) = (to_regclass(format('%I.%I', s.schemaname, s.tablename)), s.attname)
              where s.schemaname = 'mesh' and a.attstattarget = 0) as columns
        group by name
    loop
        for attempt in 1..5 loop
            begin
                set local lock_timeout = '500ms';
                -- A view keeps its columns from being altered. Dropping it instead would lose its grants.
                definition := case when stale.name::text ~ '\moutbox' then pg_get_viewdef(to_regclass('mesh.outbox_events')) end;
                if definition is not null then
                    execute (select 'create or replace view mesh.outbox_events as select '
                                    || string_agg(format('null::%s as %I', format_type(atttypid, atttypmod), attname), ', ' order by attnum)
                             from pg_attribute where attrelid = 'mesh.outbox_events'::regclass and attnum > 0);
                end if;
                execute format('alter table %s %s', stale.name, stale.changes);
                if definition is not null then
                    execute 'create or replace view mesh.outbox_events as ' || definition;
                end if;
                exit;
            exception when lock_not_available or deadlock_detected or feature_not_supported then
                -- The last one is raised for a view, trigger or publication of the user's that names such a column.
                if attempt = 5 or sqlstate = '0A000' then
                    raise warning 'the old statistics of % stay: %', stale.name, sqlerrm;
                    exit;
                end if;
            end;
            perform pg_sleep(0.5);
        end loop;
        commit;
    end loop;
end
$procedure$;

CREATE OR REPLACE FUNCTION mesh.confirm_plain_schema()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    if not mesh.has_plain_schema() then
        raise 'the schema has a new function or deferrable constraint, so the shared transaction is repeated';
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.context_headers(inherited jsonb, added jsonb, has_due_time boolean)
 RETURNS TABLE(headers text[], is_valid boolean)
 LANGUAGE sql
 STABLE
AS $function$
    select array_agg(array[name, value] order by name collate "C") filter (where name <> 'ce-duetime' or not has_due_time),
           count(*) filter (where name <> 'ce-duetime') <= 8
           and coalesce(sum(length(name) - 6 + length(value)) filter (where name <> 'ce-duetime'), 0) <= 512
           and bool_and(length(name) <= 23 and name collate "C" ~ '^ce-(ctx[a-z0-9]+|duetime)$' and length(value) <= 128
                        and coalesce(value, '') collate "C" ~ case name when 'ce-duetime' then '^[0-9T:.Z-]{24}$' else '^[!#$&-~]+$' end)
               is not false
    from jsonb_each_text(case when added is null then inherited else coalesce(inherited, '{}') || coalesce(
        (select jsonb_object_agg('ce-ctx' || key, value) from jsonb_each(added)), '{}') end) as _ (name, value)
$function$;

-- Puts the events of the claimed request into the flow that began with this key, or has this id
CREATE OR REPLACE FUNCTION mesh.continue_flow(key text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    ticket  constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    flow    constant uuid := nullif(mesh.flow_id(key), '00000000-0000-0000-0000-000000000000');
    setting text;
begin
    if (ticket ? 'root') is not true then
        perform mesh.refuse('only a request can continue another flow: a delivery is in the flow of its event');
    elsif flow is null or key = '' then
        perform mesh.refuse(format('%L is not the key of a flow', key));
    end if;
    setting := set_config('mesh.delivery', (ticket || jsonb_build_object('flow', flow))::text, true);
    return 'null';
end
$function$;

-- The subtransactions of this transaction that have written; on PostgreSQL 15, an upper bound
CREATE OR REPLACE FUNCTION mesh.count_subtransactions()
 RETURNS integer
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    id      bigint := pg_current_xact_id_if_assigned()::text;
    others  bigint[];
    running integer := 0;
begin
    if id is null then
        return 0;
    end if;
    if current_setting('server_version_num')::integer >= 160000 then
        perform pg_stat_clear_snapshot();
        return (select (pg_stat_get_backend_subxact(backend)).subxact_count from pg_stat_get_backend_idset() as backend
                where pg_stat_get_backend_pid(backend) = pg_backend_pid());
    end if;

    -- PostgreSQL 15 does not report the number. Each subtransaction has a later id that is still in progress, so count those. The
    -- subtransactions of other sessions are counted too, which only ends a batch earlier.
    others := array(select pg_snapshot_xip(pg_current_snapshot())::text::bigint);
    begin
        loop
            id := id + 1;
            if pg_xact_status(id::text::xid8) = 'in progress' and id <> all (others) then
                running := running + 1;
            end if;
        end loop;
    exception when invalid_parameter_value then
        -- That id has not been assigned yet.
        return running;
    end;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.custom_settings()
 RETURNS SETOF text
 LANGUAGE sql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
    with source (code) as (
        select concat(pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) from pg_policy
        union all
        select coalesce(pg_get_function_sqlbody(oid), prosrc) from pg_proc where oid >= 16384 and pronamespace <> 'mesh'::regnamespace
        union all
        select pg_get_expr(adbin, adrelid) from pg_attrdef where adbin::text ~ ':funcid (2077|3294) '
        union all
        select pg_get_ruledef(oid) from pg_rewrite where oid >= 16384 and ev_action::text ~ ':funcid (2077|3294) '
    )
    select distinct lower(found[1])
    from source, regexp_matches(code, 'current_setting\s*\(\s*''(\w+(?:\.\w+)+)''', 'gi') as found
    where code ilike '%current_setting%'
$function$;

CREATE OR REPLACE FUNCTION mesh.declaration_problem(event_type text, emitter text, body json)
 RETURNS text
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    declared mesh.declared_event;
begin
    select e.* into declared
    from mesh.declaration d left join mesh.declared_event e on e.event_type = declaration_problem.event_type
    where d.paused_until is null or d.paused_until < now();
    if not found then
        return null;
    elsif declared.event_type is null then
        return case when emitter is not null then format(
            '%s is not declared: correct it, or add it to [publishers] in subscribers.toml, which declares %s', event_type,
            (select coalesce(string_agg(e.event_type, ', ' order by e.event_type), 'no event') from mesh.declared_event e)) end;
    elsif emitter <> 'sql' and emitter <> all (declared.emitters) then
        return format('the emitter %s does not declare %s: pass %s, or add it to [publishers] in subscribers.toml',
                      emitter, event_type, array_to_string(declared.emitters, ' or '));
    elsif declared.schema is null then
        return null;
    end if;
    return 'the schema of ' || event_type || ' refuses this body: ' || mesh.schema_problem(body::jsonb, declared.schema, 'body');
end
$function$;

CREATE OR REPLACE FUNCTION mesh.delete_from_default(kept text, cutoff timestamp with time zone, most integer)
 RETURNS integer
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET lock_timeout TO '50ms'
AS $function$
declare
    deleted integer;
begin
    -- The order makes the planner use the index, also while its statistics still count the rows that were just deleted.
    case kept
        when 'outbox_sent' then
            delete from only mesh.outbox_sent_default where ctid = any (array(
                select ctid from only mesh.outbox_sent_default where sent_at < cutoff
                order by sent_at limit most for update skip locked));
        when 'inbox' then
            delete from only mesh.inbox_default where ctid = any (array(
                select ctid from only mesh.inbox_default where settled_at < cutoff
                order by settled_at limit most for update skip locked));
        else raise exception 'there is no default partition of %', kept;
    end case;
    get diagnostics deleted = row_count;
    return deleted;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.delivery_state(event_id uuid, subscriber text, key text)
 RETURNS TABLE(is_settled boolean, has_dead_letter boolean)
 LANGUAGE sql
 STABLE
AS $function$
    select (select i.no_effect is distinct from 'dead_letter' from mesh.inbox i
            where i.event_id = delivery_state.event_id and i.subscriber = delivery_state.subscriber),
           exists (select from mesh.blocked(subscriber, key, event_id))
$function$;

CREATE OR REPLACE FUNCTION mesh.derive_id(cause uuid, family text, emitter text, discriminator bytea)
 RETURNS uuid
 LANGUAGE plpgsql
 STABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    bytes constant bytea := substr(uuid_send(cause), 1, 6) || sha256(
        int8send(length(family)::bigint) || convert_to(family, 'UTF8') || int8send(16::bigint) || uuid_send(cause)
        || int8send(length(emitter)::bigint) || convert_to(emitter, 'UTF8')
        || int8send(length(discriminator)::bigint) || discriminator);
begin
    return mesh.uuid_of(bytes, 8);
end
$function$;

create function mesh.digest(bytes bytea) returns text language sql immutable strict
return translate(encode(substr(sha256(bytes), 1, 16), 'base64'), '+/=', '-_');

CREATE OR REPLACE FUNCTION mesh.drop_partition(kept text, cutoff timestamp with time zone)
 RETURNS text
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET "TimeZone" TO 'UTC'
 SET lock_timeout TO '50ms'
AS $function$
declare
    expired text[];
    chosen  text;
begin
    if kept not in ('outbox_sent', 'inbox') then
        raise exception 'there are no partitions of %', kept;
    end if;
    expired := array(
        select c.oid::regclass::text
        from pg_inherits i join pg_class c on c.oid = i.inhrelid
        where i.inhparent = ('mesh.' || kept)::regclass and c.relname ~ ('^' || kept || '_[0-9]{8}$')
          and right(c.relname, 8) < to_char(cutoff, 'YYYYMMDD')
        order by c.relname);
    if cardinality(expired) = 0 then
        return null;
    end if;
    if kept = 'inbox' then
        -- The choice is random, so that a partition that has to stay does not hold up the others.
        chosen := expired[1 + floor(random() * cardinality(expired))];
        return case when mesh.merge_inbox_partition(chosen::regclass, cutoff) then chosen end;
    end if;
    chosen := expired[1];
    execute format('lock table only %s, only mesh.outbox_sent in access exclusive mode', chosen);
    execute format('drop table %s', chosen);
    return chosen;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.earlier_of_key(subscriber text, key text, event_id uuid, stream_sequence bigint)
 RETURNS TABLE(id bigint, earlier_event uuid, earlier_subscriber text)
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
#variable_conflict use_variable
begin
    if exists (select from mesh.subscriber own where own.name = subscriber and own.keeps_key_order) then
        return query
        select head.id, head.event_id, other.name
        from mesh.subscriber other
        cross join lateral (select d.id, d.event_id, d.stream_sequence from mesh.dead_letter d
                            where d.subscriber = other.name and d.partition_key = key and d.state <> 'discarded'
                            order by d.stream_sequence, d.id limit 1) head
        where other.keeps_key_order and other.name <> subscriber
          and head.event_id <> event_id and (head.stream_sequence < stream_sequence) is not false
          and not exists (select from mesh.held_event h where h.letter_event_id = event_id and h.subscriber = subscriber)
        order by head.stream_sequence, head.id
        limit 1;
    end if;
end
$function$;

-- Unused, except by a batch that is running during the upgrade from 0.3.0
CREATE OR REPLACE FUNCTION mesh.effects_of(effects json)
 RETURNS TABLE(action text, type text, revision integer, key text, data json, older json, context jsonb, delay_ms numeric, due_at timestamp with time zone, event text, starts_flow boolean, number bigint, ordinal integer, is_valid boolean)
 LANGUAGE sql
 STABLE
AS $function$
    select "do", type, coalesce(revision, 1), key, data, older, context, delay_ms, due_at, event, starts_flow, ordinality,
           (count(*) filter (where "do" <> 'cancel') over (order by ordinality) - 1)::integer,
           case "do"
               when 'publish' then num_nonnulls(delay_ms, due_at) = 0
               when 'schedule' then starts_flow is not true and num_nonnulls(delay_ms, due_at) = 1
                                    and coalesce(delay_ms between 0 and 3e13, due_at between '0001-01-01Z' and '9999-12-31Z')
               when 'cancel' then starts_flow is not true and event collate "C" ~ '^[a-z0-9_]+[.][a-z0-9_]+$'
           end
           and length(key) <= 128 and key collate "C" ~ '^[!#$&-~]+$' and coalesce(revision, 1) between 0 and 65535
           and case when "do" = 'cancel' or mesh.is_plain_body(data) then true else data is not null and mesh.body_problem(data) is null end
    from rows from (json_to_recordset(effects) as (
        "do" text, type text, revision integer, key text, data json, older json, context jsonb, delay_ms numeric, due_at timestamptz,
        event text, starts_flow boolean)) with ordinality
$function$;

CREATE OR REPLACE FUNCTION mesh.ensure_partition(kept text, day date)
 RETURNS integer
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET "TimeZone" TO 'UTC'
AS $function$
declare
    name text := kept || '_' || to_char(day, 'YYYYMMDD');
    low  text;
    high text;
begin
    if to_regclass('mesh.' || name) is not null then
        return 0;
    end if;
    case kept
        when 'outbox_sent' then
            low := day::timestamptz;
            high := (day + 1)::timestamptz;
        when 'inbox' then
            low := rpad(lpad(to_hex((extract(epoch from day::timestamptz) * 1000)::bigint), 12, '0'), 32, '0');
            high := rpad(lpad(to_hex((extract(epoch from (day + 1)::timestamptz) * 1000)::bigint), 12, '0'), 32, '0');
        else raise exception 'there are no partitions of %', kept;
    end case;
    execute format('create table mesh.%I partition of mesh.%I for values from (%L) to (%L)', name, kept, low, high);
    if kept = 'outbox_sent' then
        execute format('alter table mesh.%I replica identity full, alter partition_key set statistics 0,
                        alter headers set statistics 0, alter payload set statistics 0', name);
    end if;
    return 1;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.ensure_partitions(days_ahead integer)
 RETURNS integer
 LANGUAGE plpgsql
 SECURITY DEFINER
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET "TimeZone" TO 'UTC'
 SET lock_timeout TO '100ms'
AS $function$
begin
    if to_regclass('mesh.inbox_pkey') is null then
        raise exception 'mesh.inbox has no primary key; partitions are created when the restore has finished';
    end if;
    return mesh.ensure_partition('outbox_sent', current_date + days_ahead);
exception
    -- Rows of that day sit in the default partition already, a reader holds the parent, or another replica was faster: the
    -- default partition keeps serving, and the next call tries again.
    when lock_not_available or check_violation or duplicate_table or invalid_object_definition then return 0;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.event_problem(ticket jsonb, service text, event_type text, key text, body json, emitter text, revision integer)
 RETURNS text
 LANGUAGE plpgsql
 STABLE
AS $function$
declare
    domain    constant text := split_part(event_type, '.', 1);
    -- The sidecar has checked the form of the types that a ticket lists. It is null if there is no list.
    is_listed constant boolean := ticket -> 'publishes' ? event_type;
begin
    if service is null then
        return 'this database belongs to no service yet: run `meshctl relay SERVICE migrate`';
    elsif ticket = 'false' then
        return 'mesh.claim has returned false in this transaction, so it must do nothing';
    elsif ticket = '"batch"' then
        return 'the transaction has several deliveries, so an event has no one cause: use mesh.apply';
    elsif (is_listed or event_type collate "C" ~ '^[a-z][a-z0-9_]*[.][a-z][a-z0-9_]*[.]v[1-9][0-9]?[0-9]?$'
                        and length(domain) <= 32 and length(split_part(event_type, '.', 2)) <= 32) is not true then
        return format('the type %L is not of the form <domain>.<event>.v<major>', event_type);
    elsif domain <> service then
        return format('the service %s cannot publish an event of the domain %s', service, domain);
    elsif not is_listed then
        return format('%s is not in `publishes` of the subscriber %s', event_type, ticket ->> 'subscriber');
    elsif not mesh.is_header_token(key) then
        return format('bad key %L: it must be 1 to 128 visible ASCII characters without %% and "', left(key, 200));
    elsif (emitter collate "C" ~ '^[!#$&-?A-~]+(@[!#$&-~]+)?$' and length(split_part(emitter, '@', 1)) <= 128
           and length(emitter) - strpos(emitter, '@') <= 128) is not true then
        return format('bad emitter %L: it must be NAME or NAME@BUILD in visible ASCII without %% and "', left(emitter, 200));
    elsif (revision between 0 and 65535) is not true then
        return format('bad revision %L: it must be 0 to 65535', revision);
    elsif body is null then
        return 'the body is not one JSON object';
    elsif not mesh.is_plain_body(body) then
        return mesh.body_problem(body);
    end if;
    return null;
end
$function$;

-- Reads the rows that an event or a request selects, for mesh.record_rows; null if it cannot
CREATE OR REPLACE FUNCTION mesh.find_rows(tables text, input text)
 RETURNS text
 LANGUAGE plpgsql
 STABLE
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
declare
    -- The application may have created the flow's rows before it opened the block of a publisher.
    is_publisher constant boolean := strpos(current_setting('mesh.delivery', true), '"outer":') > 0;
    given        jsonb;
    documents    jsonb;
    wanted       record;
    keys         jsonb;
    rows         jsonb;
    by_table     jsonb := '{}';
begin
    given := jsonb_build_array(input::jsonb);
    documents := given;
    for wanted in select * from json_to_recordset(tables::json) as _ (name text, keys jsonb) loop
        keys := mesh.key_values(wanted.keys, documents);
        continue when keys is null;
        select coalesce(jsonb_agg(content), '[]') into rows from mesh.select_rows(wanted.name::regclass, keys)
        where case when is_publisher then not (mesh.is_own_write(writer) and mesh.may_have_inserted(wanted.name::regclass)) else true end;
        by_table := by_table || jsonb_build_object(wanted.name, jsonb_build_object('keys', keys, 'found', rows));
        documents := documents || rows;
    end loop;
    return to_json(json_build_object('tables', tables::json, 'input', given, 'by_table', by_table,
                                     'snapshot', pg_current_snapshot(), 'at', statement_timestamp())::text);
exception when others then
    -- Recording never fails a handler. A capture selects the same rows, and reports what is wrong.
    return 'null';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.finish_redo(ticket jsonb)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    expected constant jsonb := ticket #> '{redo,events}';
    missing  jsonb;
begin
    select e into missing from jsonb_array_elements(expected) as e
    where not exists (select from mesh.published_by(ticket) o
                      where (o.event_id::text, o.event_type, o.partition_key) = (e ->> 'id', e ->> 'type', e ->> 'key')
                        and convert_from(o.payload, 'UTF8')::jsonb = (e ->> 'body')::jsonb)
    limit 1;
    if found then
        perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                   missing ->> 'type', missing ->> 'id'));
    elsif expected = '[]' and exists (select from mesh.published_by(ticket)) then
        perform mesh.refuse('the delivery publishes, so it has to wait for the transactions that the database has lost');
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.finish_rehearsal(ticket jsonb)
 RETURNS json
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    flow constant uuid := ticket ->> 'flow';
begin
    set constraints all immediate;
    return (
        select coalesce(json_agg(json_build_object(
                   'event_id', id, 'event_type', event_type, 'key', partition_key, 'body', convert_from(payload, 'UTF8'),
                   'due_at', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')) order by due_at is not null, place), '[]')
        from (select o.event_id, o.event_type, o.partition_key, o.payload, null::timestamptz, o.seq from mesh.published_by(ticket) o
              union all
              select v.id, v.event_type, s.partition_key, v.payload, s.due_at, s.id
              from mesh.scheduled s, unnest(s.event_ids, s.event_types, s.payloads) as v (id, event_type, payload)
              where (s.partition_key = flow::text or s.flow_id = flow and s.flow_id::text <> s.partition_key)
                and s.cause_id = (ticket ->> 'id')::uuid and s.emitter = concat(ticket ->> 'service', '/', ticket ->> 'emitter')
             ) as _ (id, event_type, partition_key, payload, due_at, place));
end
$function$;

CREATE OR REPLACE FUNCTION mesh.finish_request(ticket jsonb, reply json, first_event uuid)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    request constant jsonb := current_setting('mesh.request');
    body    constant text := reply -> 'body';
    status  constant text := reply ->> 'status';
    missing jsonb;
begin
    if (status ~ '^[2-5][0-9][0-9]$') is not true then
        raise exception 'mesh.apply: a request needs a `reply` with a `status`' using errcode = 'invalid_parameter_value';
    end if;
    if ticket ? 'redo' then
        select e into missing from jsonb_array_elements(ticket #> '{redo,events}') as e
        where not exists (select from mesh.outbox o
                          where (o.event_id::text, o.event_type, o.partition_key) = (e ->> 'id', e ->> 'type', e ->> 'key')
                            and convert_from(o.payload, 'UTF8')::jsonb = (e ->> 'body')::jsonb)
        limit 1;
        if found then
            perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                       missing ->> 'type', missing ->> 'id'));
        end if;
    end if;
    if request ->> 'record' is not null and first_event is not null then
        insert into mesh.request (event_id, request) values (first_event, request ->> 'record') on conflict do nothing;
    elsif request ->> 'record' is not null and ticket ? 'flow' then
        perform mesh.record_silent_request(ticket, (ticket ->> 'flow')::uuid, request ->> 'record');
    end if;
    if request ->> 'key' is not null then
        insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
        values (ticket ->> 'subscriber', request ->> 'key', decode(request ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
                status::smallint, mesh.reply_headers(reply ->> 'location', reply ->> 'awaiting', body),
                convert_to(coalesce(body, ''), 'UTF8'));
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.finish_requests(tickets jsonb[], members json[], effects mesh.effect[])
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    insert into mesh.request (event_id, request)
    select distinct on (e.place) (e.versions[1]).id, tickets[e.place] ->> 'record'
    from unnest(effects) with ordinality e where e.action = 'publish' and tickets[e.place] ? 'record'
    order by e.place, e.ordinality
    on conflict do nothing;

    perform mesh.record_silent_request(ticket, mesh.flow_id(member ->> 'flow'), ticket ->> 'record')
    from unnest(tickets, members) with ordinality as m (ticket, member, place)
    where case when ticket ? 'record' and m.place not in (select e.place from unnest(effects) e where e.action = 'publish')
               then member ->> 'flow' is not null end;

    insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
    select ticket ->> 'subscriber', ticket ->> 'key', decode(ticket ->> 'fingerprint', 'hex'), (ticket ->> 'root')::uuid,
           -- The column refuses the null that a bad status becomes.
           case when head.status ~ '^[2-5][0-9][0-9]$' then head.status::smallint end,
           mesh.reply_headers(head.location, head.awaiting, reply.body), convert_to(coalesce(reply.body, ''), 'UTF8')
    from unnest(tickets, members) as _ (ticket, member),
         json_to_record(member -> 'reply') as head (status text, location text, awaiting text),
         cast(member #> '{reply,body}' as text) as reply (body)
    where ticket ? 'key' and member is not null;
end
$function$;

-- Unused, except by a batch that is running during the upgrade from 0.3.0
CREATE OR REPLACE FUNCTION mesh.first_event(root uuid, effects json)
 RETURNS TABLE(number bigint, key text, id uuid)
 LANGUAGE sql
 STABLE
AS $function$
    select number, effect ->> 'key', mesh.version_id(root, major)
    from json_array_elements(effects) with ordinality as _ (effect, number),
         cast(substr(split_part(effect ->> 'type', '.', 3), 2) as smallint) as major
    where root is not null and effect ->> 'do' = 'publish' limit 1
$function$;

create function mesh.flow_id(key text) returns uuid language sql stable strict
return coalesce(mesh.parse_uuid(key), mesh.uuid_of(mesh.sha1(
    uuid_send('6ba7b811-9dad-11d1-80b4-00c04fd430c8') || convert_to('urn:mesh:flow:' || key, 'UTF8')), 5));

create function mesh.has_bad_escape(spelled text) returns boolean language sql immutable strict
return strpos(spelled, E'\\u') > 0
       and regexp_replace(lower(replace(spelled, E'\\\\', '_') collate "C"), E'\\\\ud[89ab]..\\\\ud[c-f]..', '', 'g')
           ~ E'\\\\u(0000|d[89a-f])';

CREATE OR REPLACE FUNCTION mesh.has_plain_schema()
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE
AS $function$
begin
    return not exists (select from pg_catalog.pg_trigger where tgdeferrable and tgrelid <> 'mesh.held_event'::regclass)
       and not exists (select from pg_catalog.pg_proc
                       where oid >= 16384 and pronamespace <> 'mesh'::regnamespace and prolang not in (12, 13))
       and not exists (select from pg_catalog.pg_attrdef where adbin::text like '%:funcid 2078 %');
end
$function$;

CREATE OR REPLACE FUNCTION mesh.header_value(raw text)
 RETURNS text
 LANGUAGE plpgsql
 STABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    literal constant text := btrim(raw, E' \t');
    value   text collate "C" := literal;
begin
    if value like '"%"' then
        value := regexp_replace(substr(value, 2, length(value) - 2), E'\\\\(.)', E'\\1', 'g');
    end if;
    if strpos(value, '%') = 0 then
        return value;
    elsif value ~ '%(?![0-9A-Fa-f]{2})' then
        return literal;
    end if;
    begin
        select convert_from(string_agg(coalesce(decode(part[1], 'hex'), convert_to(part[2], 'UTF8')), '' order by n), 'UTF8')
        into value
        from regexp_matches(value, '%(..)|([^%]+)', 'g') with ordinality as _ (part, n);
    exception when character_not_in_repertoire then
        return literal;
    end;
    return case when value ~ E'[\\x01-\\x1f\\x7f-\\x9f]' then literal else value end;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.in_own_flow(headers text, key text, starter uuid)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    flow  constant uuid := mesh.flow_id(key);
    lines text[];
begin
    if flow = '00000000-0000-0000-0000-000000000000' then
        perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
    end if;
    select array_agg(array[pair ->> 0, case pair ->> 0 when 'ce-correlationid' then flow::text else pair ->> 1 end] order by place)
    into lines from json_array_elements(headers::json) with ordinality as _ (pair, place);
    return array_to_json(lines || case when starter <> flow then array[['ce-startedby', starter::text]] end);
end
$function$;

CREATE OR REPLACE FUNCTION mesh.incarnation()
 RETURNS text
 LANGUAGE plpgsql
 STABLE
AS $function$
begin
    return concat_ws('/', extract(epoch from greatest(pg_postmaster_start_time(), (select stats_reset from pg_stat_archiver))),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'));
end
$function$;

CREATE OR REPLACE FUNCTION mesh.inherited_headers(cause jsonb)
 RETURNS text[]
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    inherited jsonb;
    context   record;
    invalid   text;
begin
    select coalesce(jsonb_object_agg(name, value), '{}') into inherited
    from (select case when cause ? 'specversion' then 'ce-' else '' end || lower(name collate "C"),
                 case when cause ? 'specversion' then value #>> '{}'
                      else mesh.header_value(coalesce(value ->> 0, value #>> '{}')) end collate "C"
          from jsonb_each(cause) as _ (name, value)
          where name collate "C" ~* '^(ce-)?(ctx|duetime)') as header (name, value)
    where length(name) <= 23 and name ~ '^ce-ctx[a-z0-9]+$' and value <> ''
       or name = 'ce-duetime' and value ~ '^[0-9T:.Z-]{24}$';
    inherited := inherited || coalesce(nullif(current_setting('mesh.context', true), ''), '{}')::jsonb;

    select * into context from mesh.context_headers(inherited, null, false);
    if not context.is_valid then
        select min(substr(key, 7)) into invalid from jsonb_each_text(inherited - 'ce-duetime') where not mesh.is_header_token(value);
        perform mesh.refuse(coalesce('the context value `' || invalid || '` must be 1 to 128 visible ASCII characters without % and "',
                                     'the context may have at most 8 values, and 512 bytes of names and values'));
    end if;
    return context.headers;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.insert_staged(events mesh.staged[])
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    first    constant mesh.staged := events[1];
    versions jsonb;
    bumped   bigint;
begin
    -- A key's row is locked before `seq` is drawn, so that for one key the order of `seq` is the order of commits.
    if cardinality(events) = 1 then
        insert into mesh.key_version as k (partition_key, version) values (first.key, 1)
        on conflict (partition_key) do update set version = k.version + 1
        returning version into bumped;
        insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
        values (first.bucket / 4, first.id, 'evt.' || first.event_type || '.' || first.bucket, first.event_type, first.key, bumped,
                first.headers, convert_to(first.body, 'UTF8'));
        return;
    end if;
    with bumped as (
        insert into mesh.key_version as k (partition_key, version)
        select e.key, count(*) from unnest(events) e group by e.key order by e.key
        on conflict (partition_key) do update set version = k.version + excluded.version
        returning partition_key, version
    )
    select jsonb_object_agg(partition_key, version) into versions from bumped;
    insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload)
    select e.bucket / 4, e.id, 'evt.' || e.event_type || '.' || e.bucket, e.event_type, e.key,
           (versions -> e.key)::bigint + 1 - row_number() over (partition by e.key collate "C" order by e.ordinality desc),
           e.headers, convert_to(e.body, 'UTF8')
    from unnest(events) with ordinality e
    order by e.ordinality;
end
$function$;

-- Whether a key or a context value is 1 to 128 visible ASCII characters without % and "
create function mesh.is_header_token(value text) returns boolean language sql immutable
return coalesce(length(value) between 1 and 128 and value collate "C" !~ '[^!#$&-~]', false);

create function mesh.is_hyphenated_uuid(spelled text) returns boolean language sql immutable
return spelled collate "C" like '________-____-____-____-____________' and translate(spelled, '0123456789abcdefABCDEF', '') = '----';

CREATE OR REPLACE FUNCTION mesh.is_own_write(writer xid)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
declare
    own      constant xid8 := pg_current_xact_id_if_assigned();
    later_by constant bigint := age(own::xid)::bigint - age(writer);
begin
    return case when later_by >= 0 then pg_xact_status((own::text::bigint + later_by)::text::xid8) = 'in progress' else false end;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.is_plain_body(body json)
 RETURNS boolean
 LANGUAGE plpgsql
 STABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    spelled constant text collate "C" := body;
    pieces  text[];
    bare    text collate "C" := '';
begin
    -- At most four bytes a character in UTF-8, whatever the database's encoding.
    if length(spelled) > 15360 or not starts_with(spelled, '{') or strpos(spelled, E'\\') > 0 then
        return false;
    end if;
    -- Without escapes, every second piece lies outside the strings.
    pieces := string_to_array(spelled, '"');
    for place in 1 .. cardinality(pieces) by 2 loop
        bare := bare || pieces[place];
    end loop;
    if bare ~ 'null|[0-9][eE]|[0-9]{16}' or length(bare) - length(translate(bare, '[{', '')) > 32 then
        return false;
    end if;
    -- `jsonb` drops a repeated field, and with it some quotes.
    return cardinality(pieces) = cardinality(string_to_array(body::jsonb::text, '"'));
end
$function$;

CREATE OR REPLACE FUNCTION mesh.key_values(fields jsonb, documents jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 IMMUTABLE
AS $function$
begin
    return (
        select case when count(*) = count(found.list) then coalesce(jsonb_object_agg(field.key, found.list), '{}') end
        from jsonb_each(fields) as field,
             lateral (select jsonb_agg(distinct item)
                      from jsonb_path_query(documents, format('lax $.**.%s[*][*]', field.value)::jsonpath) as item
                      where jsonb_typeof(item) in ('string', 'number')) as found (list)
    );
end
$function$;

CREATE OR REPLACE FUNCTION mesh.lineage()
 RETURNS text
 LANGUAGE plpgsql
AS $function$
begin
    return concat_ws('/', (select system_identifier from pg_control_system()), left(pg_walfile_name(pg_current_wal_lsn()), 8),
                     (select oid from pg_database where datname = current_database()), pg_relation_filenode('mesh.history'));
exception
    when others then return null;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.lineage(key text, cause jsonb, emitter text, OUT occurrence uuid, OUT flow uuid, OUT caused_by uuid, OUT hops integer, OUT traceparent text)
 RETURNS record
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    seed uuid;
begin
    if cause is null then
        flow := coalesce((nullif(current_setting('mesh.delivery', true), '')::jsonb ->> 'flow')::uuid, mesh.flow_id(key));
        if flow = '00000000-0000-0000-0000-000000000000' then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := 0;
        occurrence := mesh.uuid_v7();
        return;
    end if;
    select c.id, c.occurrence, c.flow, c.hops + 1, c.traceparent into caused_by, seed, flow, hops, traceparent
    from mesh.read_cause(cause) c;
    if hops > 32 then
        perform mesh.refuse(format('the event would be %s hops from the start of its flow, at most 32 are allowed', hops));
    end if;
    occurrence := mesh.next_occurrence(seed, emitter);
end
$function$;

-- Locks and returns the state of the claimed step
CREATE OR REPLACE FUNCTION mesh.lock_saga()
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
begin
    -- A library sends this call together with the claim, before it knows the claim's result.
    if current_setting('mesh.delivery', true) = 'false' then
        return 'null';
    end if;
    return mesh.lock_sagas(array[mesh.claimed_step()]) -> 0;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.lock_sagas(tickets jsonb[])
 RETURNS json
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
AS $function$
declare
    sagas  text[];
    keys   text[];
    locked text[];
    states json[];
    sorted json[] := '{}';
begin
    for place in 1 .. coalesce(cardinality(tickets), 0) loop
        sagas[place] := tickets[place] -> 'step' ->> 'saga';
        keys[place] := tickets[place] -> 'step' ->> 'key';
    end loop;
    -- Two first steps that spell a UUID differently would otherwise create a row each.
    perform pg_advisory_xact_lock(hashtextextended(lock, 0))
    from (select concat_ws('/', 'mesh/saga', saga, lower(key)) from unnest(sagas, keys) as step (saga, key)
          where mesh.is_hyphenated_uuid(key) order by 1) as _ (lock);
    keys := array(select coalesce((select * from mesh.stored_saga_key(saga, key)), key) from unnest(sagas, keys) as step (saga, key));
    with upserted as (
        insert into mesh.saga_state as s (saga, key)
        select saga, key from unnest(sagas, keys) as step (saga, key) where key is not null order by key
        on conflict (saga, key) do update set steps = s.steps
        returning s.key, json_build_object('key', s.key, 'state', s.state, 'version', s.version) as state
    )
    select array_agg(key), array_agg(state) into locked, states from upserted;
    for place in 1 .. cardinality(keys) loop
        sorted[place] := states[array_position(locked, keys[place])];
    end loop;
    return array_to_json(sorted);
end
$function$;

CREATE OR REPLACE FUNCTION mesh.look_up(event_ids uuid[], subscribers text[], keys text[])
 RETURNS TABLE(is_settled boolean, has_dead_letter boolean, is_rebuilding boolean, server text)
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
AS $function$
declare
    rebuilding constant text[] := array(select subscriber from mesh.rebuild where state in ('resetting', 'feeding'));
begin
    server := extract(epoch from pg_postmaster_start_time());
    if cardinality(event_ids) = 1 then
        -- A query that knows the id when it starts opens one partition of the inbox, and not all of them.
        return query
        select state.*, subscribers[1] = any (rebuilding), server from mesh.delivery_state(event_ids[1], subscribers[1], keys[1]) as state;
    else
        return query
        select state.*, delivery.subscriber = any (rebuilding), server
        from unnest(event_ids, subscribers, keys) with ordinality as delivery (event_id, subscriber, key, position),
             mesh.delivery_state(delivery.event_id, delivery.subscriber, delivery.key) as state
        order by delivery.position;
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.may_have_inserted(relation regclass)
 RETURNS boolean
 LANGUAGE plpgsql
AS $function$
begin
    return pg_stat_get_xact_tuples_inserted(relation) > 0
           or exists (select from pg_partition_tree(relation) where pg_stat_get_xact_tuples_inserted(relid) > 0);
end
$function$;

-- Drops a daily partition of the inbox, and keeps its unexpired rows. If they are too many, deletes expired rows and returns false
CREATE OR REPLACE FUNCTION mesh.merge_inbox_partition(daily regclass, cutoff timestamp with time zone)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    -- Deliveries wait while the rows move, so their number is limited.
    most  constant integer := 50000;
    young integer;
begin
    if current_setting('transaction_isolation') <> 'read committed' then
        raise exception 'inbox rows move only in a read committed transaction, because an older snapshot would miss claims';
    end if;
    execute format('select count(*) from (select from %s where settled_at >= $1 limit $2) young', daily)
        into young using cutoff, most + 1;
    if young > most then
        execute format('delete from %1$s where ctid = any (array(
                            select ctid from %1$s where settled_at < $1 limit $2 for update skip locked))', daily)
            using cutoff, most;
        return false;
    end if;
    -- This lock blocks no delivery. Taking it first means that a running vacuum ends the attempt before any delivery waits.
    execute format('lock table mesh.inbox_default, %s in share update exclusive mode', daily);
    execute format('alter table mesh.inbox detach partition %s', daily);
    execute format('insert into mesh.inbox select * from %s where settled_at >= $1', daily) using cutoff;
    execute format('drop table %s', daily);
    return true;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.missing_rows(relation regclass, earlier jsonb, later jsonb)
 RETURNS jsonb
 LANGUAGE plpgsql
 STABLE STRICT
AS $function$
declare
    key_columns constant text[] := array(
        select attname from pg_index join pg_attribute on attrelid = indrelid and attnum = any (indkey)
        where indrelid = relation and indisprimary);
begin
    return (
        select jsonb_agg(content) from jsonb_array_elements(earlier) as content
        where array(select content ->> name from unnest(key_columns) as name) not in (
            select array(select kept ->> name from unnest(key_columns) as name) from jsonb_array_elements(later) as kept)
    );
end
$function$;

CREATE OR REPLACE FUNCTION mesh.next_occurrence(seed uuid, emitter text)
 RETURNS uuid
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    first    constant uuid := mesh.occurrence_id(seed, emitter, 0);
    setting  constant text := 'mesh.published_' || right(first::text, 2);
    counters text collate "C" := coalesce(current_setting(setting, true), '');
    label    constant text := first || '=';
    ordinal  constant integer := nullif(split_part(split_part(counters, label, 2), ';', 1), '');
begin
    if ordinal is null then
        counters := set_config(setting, counters || label || '1;', true);
        return first;
    end if;
    counters := set_config(setting, replace(counters, label || ordinal, label || (ordinal + 1)), true);
    return mesh.occurrence_id(seed, emitter, ordinal);
end
$function$;

CREATE OR REPLACE FUNCTION mesh.obstacle(subscriber text, key text, event_id uuid, OUT behind uuid, OUT is_queued boolean)
 RETURNS record
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
AS $function$
#variable_conflict use_variable
declare
    own record;
begin
    select d.event_id, d.state = 'parked' and (d.is_queued or d.holds_key) as holds into own
    from mesh.dead_letter d
    where d.subscriber = subscriber and d.partition_key = key and d.state <> 'discarded'
    order by d.stream_sequence desc, d.id desc limit 1;
    if found then
        behind := own.event_id;
        is_queued := own.holds;
        return;
    end if;
    behind := coalesce(
        (select d.event_id from mesh.dead_letter d where d.partition_key = key and d.is_queued and d.state = 'parked'
         order by d.stream_sequence desc, d.id desc limit 1),
        (select d.event_id from mesh.dead_letter d
         where d.partition_key = key and d.holds_key and d.state = 'parked' and d.event_id <> event_id limit 1));
    is_queued := behind is not null;
    if behind is null then
        select e.earlier_event into behind from mesh.earlier_of_key(subscriber, key, event_id, null) e;
    end if;
end
$function$;

-- The occurrence of an event. The ordinal counts the events of one cause and emitter from 0
create function mesh.occurrence_id(cause uuid, emitter text, ordinal integer) returns uuid language sql stable
return mesh.derive_id(cause, 'mesh.event.1', emitter, int4send(ordinal));

CREATE OR REPLACE FUNCTION mesh.older_version(ticket jsonb, newest mesh.staged, older json)
 RETURNS mesh.staged
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    event      constant text := regexp_replace(newest.event_type, '[.]v[0-9]+$', '');
    revision   constant text := coalesce(older ->> 'revision', '1');
    occurrence constant uuid := substring(newest.headers from '"ce-occurrenceid","([^"]+)"');
    version    mesh.staged := newest;
    major      integer;
    problem    text;
begin
    version.event_type := older ->> 'type';
    version.body := older -> 'data';
    major := substring(version.event_type from '^' || replace(event, '.', '[.]') || '[.]v([1-9][0-9]?[0-9]?)$');
    problem := case
        when (major < substring(newest.event_type from '[0-9]+$')::integer) is not true
            then format('%L is no older major version of %s', left(version.event_type, 200), newest.event_type)
        when not ticket -> 'publishes' ? version.event_type
            then format('%s is not in `publishes` of the subscriber %s', version.event_type, ticket ->> 'subscriber')
        when revision !~ '^[0-9]{1,4}$' then format('bad revision %L', left(revision, 200))
        when version.body is null then 'the body is not one JSON object'
        else coalesce(case when not mesh.is_plain_body(version.body::json) then mesh.body_problem(version.body::json) end,
                      mesh.declaration_problem(version.event_type, case when ticket ? 'root' then ticket ->> 'emitter' end,
                                               version.body::json))
    end;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;
    version.id := mesh.version_id(occurrence, major);
    select array_to_json(array_agg(array[pair ->> 0, case pair ->> 0
               when 'ce-id' then version.id::text when 'ce-type' then version.event_type
               when 'ce-dataschema' then format('urn:mesh:schema:%s:%s:%s', event, major, revision) else pair ->> 1 end] order by place))
    into version.headers from json_array_elements(newest.headers::json) with ordinality as _ (pair, place);
    return version;
end
$function$;

-- When the lost transaction ran that a library is redoing; otherwise null
create function mesh.original_time() returns timestamptz language sql stable
return (nullif(current_setting('mesh.delivery', true), '')::jsonb #>> '{redo,time}')::timestamptz;

CREATE OR REPLACE FUNCTION mesh.parse_uuid(spelled text)
 RETURNS uuid
 LANGUAGE plpgsql
 IMMUTABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
begin
    if mesh.is_hyphenated_uuid(spelled) then
        return spelled::uuid;
    elsif starts_with(spelled, 'urn:uuid:') and mesh.is_hyphenated_uuid(substr(spelled, 10)) then
        return substr(spelled, 10)::uuid;
    elsif length(spelled) = 32 and spelled collate "C" ~ '^[0-9A-Fa-f]+$'
          or length(spelled) = 38 and spelled collate "C" like '{%}' and mesh.is_hyphenated_uuid(substr(spelled, 2, 36)) then
        return spelled::uuid;
    end if;
    return null;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.prepare_once(statement_name text, definition text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    if not exists (select from pg_catalog.pg_prepared_statements p where p.name = statement_name) then
        execute pg_catalog.format('prepare %I %s', statement_name, definition);
    end if;
end
$function$;

create function mesh.problem(status integer, kind text, detail text, field text default null, fault text default null)
returns text language sql stable
return json_strip_nulls(json_build_object('replayed', false, 'reply', json_build_object(
    'status', status, 'retry_after', case when status in (409, 503) then 1 end,
    'body', json_build_object(
        'type', 'urn:mesh:problem:' || kind,
        'title', case status when 400 then 'Bad Request' when 409 then 'Conflict' when 422 then 'Unprocessable Entity'
                             else 'Service Unavailable' end,
        'status', status, 'detail', detail,
        'errors', case when field is not null then json_build_array(json_build_object('field', field, 'detail', fault)) end))))::text;

CREATE OR REPLACE FUNCTION mesh.publish(event_type mesh.event_type, key anynonarray, body jsonb, cause jsonb DEFAULT NULL::jsonb, emitter text DEFAULT 'sql'::text, revision integer DEFAULT 1)
 RETURNS uuid
 LANGUAGE sql
AS $function$select mesh.publish(event_type::pg_catalog.text, key::pg_catalog.text, body::pg_catalog.json, cause, emitter, revision)$function$;

create function mesh.publish(event_type mesh.event_type, key text, body jsonb, cause jsonb default null,
                             emitter text default 'sql', revision integer default 1)
returns uuid language sql
return mesh.publish(event_type::text, key, body::json, cause, emitter, revision);

CREATE OR REPLACE FUNCTION mesh.publish(event_type text, key anynonarray, body json, cause jsonb DEFAULT NULL::jsonb, emitter text DEFAULT 'sql'::text, revision integer DEFAULT 1)
 RETURNS uuid
 LANGUAGE sql
AS $function$select mesh.publish(event_type, key::pg_catalog.text, body, cause, emitter, revision)$function$;

-- Inserts an event into the outbox, in the transaction of the caller. Returns its id
CREATE OR REPLACE FUNCTION mesh.publish(event_type text, key text, body json, cause jsonb DEFAULT NULL::jsonb, emitter text DEFAULT 'sql'::text, revision integer DEFAULT 1)
 RETURNS uuid
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
#variable_conflict use_variable
declare
    staged record := mesh.stage(event_type, key, body, cause, emitter, revision, null, null);
    held   mesh.held_event;
begin
    if exists (select from mesh.held_event h
               join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
               where h.partition_key = key and (d.state <> 'discarded' or h.event_id = staged.id)) then
        delete from mesh.held_event h using mesh.dead_letter d
        where d.event_id = h.letter_event_id and d.subscriber = h.subscriber and d.state <> 'discarded'
          and (h.event_id, h.event_type, h.partition_key) = (staged.id, publish.event_type, key)
          and convert_from(h.payload, 'UTF8')::jsonb = body::jsonb
        returning h.* into held;
        if not found then
            perform mesh.refuse(format(
                'the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', key));
        end if;
        delete from mesh.dead_letter d
        where d.event_id = held.letter_event_id and d.subscriber = held.subscriber
          and not exists (select from mesh.held_event h where h.letter_event_id = d.event_id and h.subscriber = d.subscriber);
        return staged.id;
    end if;
    perform mesh.insert_staged(array[row(staged.id, event_type, key, staged.bucket, staged.headers, body::text)::mesh.staged]);
    return staged.id;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.published_by(ticket jsonb)
 RETURNS SETOF mesh.outbox
 LANGUAGE sql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
    select * from mesh.outbox o
    where strpos(o.headers, format('["ce-causationid","%s"]', ticket ->> 'id')) > 0
      and strpos(o.headers, format('["ce-emitter","%s/%s"]', ticket ->> 'service', ticket ->> 'emitter')) > 0
$function$;

CREATE OR REPLACE FUNCTION mesh.read_cause(cause jsonb, OUT id uuid, OUT occurrence uuid, OUT unscoped uuid, OUT flow uuid, OUT hops integer, OUT traceparent text)
 RETURNS record
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    nil         constant uuid := '00000000-0000-0000-0000-000000000000';
    source      text;
    is_external boolean;
    sent        text;
begin
    if jsonb_typeof(cause) is distinct from 'object' then
        perform mesh.refuse('the cause is not a JSON object of headers');
    elsif cause ? 'specversion' then
        select jsonb_object_agg('ce-' || lower(name collate "C"), value) into cause
        from jsonb_each_text(cause - 'data' - 'data_base64') as attribute (name, value)
        where value <> '';
    else
        -- Clients for Go and JavaScript give each header as a list of values.
        select jsonb_object_agg(name, value) into cause
        from (select lower(name collate "C"), mesh.header_value(coalesce(value ->> 0, value #>> '{}'))
              from jsonb_each(cause) as _ (name, value)
              where lower(name collate "C") in ('ce-id', 'ce-source', 'ce-occurrenceid', 'ce-correlationid', 'ce-subject',
                                                'ce-partitionkey', 'ce-traceparent', 'mesh-hops', 'mesh-id-final')
             ) as header (name, value)
        where value <> '';
    end if;
    source := replace(cause ->> 'ce-source', ' ', '%20');
    is_external := coalesce(not starts_with(source, 'urn:mesh:'), false);

    id := mesh.parse_uuid(cause ->> 'ce-id');
    if id is null or id = nil and is_external then
        id := mesh.uuid_v5('urn:mesh:event:' || source || ' ' || (cause ->> 'ce-id'));
    end if;
    if is_external and mesh.parse_uuid(cause ->> 'ce-occurrenceid') = nil then
        cause := cause - 'ce-occurrenceid';
    end if;
    unscoped := case when not cause ? 'ce-occurrenceid' then id
                     else coalesce(mesh.parse_uuid(cause ->> 'ce-occurrenceid'),
                                   mesh.uuid_v5('urn:mesh:event:' || source || ' ' || (cause ->> 'ce-occurrenceid'))) end;
    sent := coalesce(cause ->> 'ce-occurrenceid', cause ->> 'ce-id');
    occurrence := case when is_external and mesh.parse_uuid(sent) <> nil and not cause ? 'mesh-id-final'
                       then mesh.derive_id(unscoped, 'mesh.source.1', '', convert_to(source, 'UTF8'))
                       else unscoped end;

    flow := mesh.flow_id(cause ->> 'ce-correlationid');
    if flow is null or flow = nil and is_external then
        flow := coalesce(nullif(mesh.flow_id(coalesce(cause ->> 'ce-partitionkey', cause ->> 'ce-subject')), nil), occurrence);
    end if;

    if not cause ? 'ce-id' or cause is null then
        perform mesh.refuse('the header ce-id of the cause is missing');
    elsif id is null or occurrence is null then
        perform mesh.refuse('the header ce-source of the cause is missing, and an id that is no UUID needs it');
    elsif nil in (id, flow, occurrence) then
        perform mesh.refuse(format('the header %s of the cause is the nil UUID',
                                   case nil when id then 'ce-id' when occurrence then 'ce-occurrenceid' else 'ce-correlationid' end));
    elsif coalesce(cause ->> 'mesh-hops', '0') !~ '^[0-9]{1,5}$' then
        perform mesh.refuse('the header mesh-hops of the cause is no number');
    end if;
    hops := coalesce(cause ->> 'mesh-hops', '0');
    -- Tracing never blocks an event.
    traceparent := substring(cause ->> 'ce-traceparent' from '^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$');
end
$function$;

-- The stored state of a saga and its version, without a lock
CREATE OR REPLACE FUNCTION mesh.read_saga(saga text, key text)
 RETURNS text
 LANGUAGE sql
 STABLE
AS $function$
    select coalesce((select pg_catalog.json_build_object('state', s.state, 'version', s.version)::pg_catalog.text from mesh.saga_state s
                     where s.saga = read_saga.saga and s.key = (select mesh.saga_key(read_saga.saga, read_saga.key))
                       and s.state is not null), 'null')
$function$;

-- Stores the HTTP request of the claimed publisher under its first event, for a replay
CREATE OR REPLACE FUNCTION mesh.record_request(record text, event_type text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    ticket constant jsonb := nullif(current_setting('mesh.delivery', true), '');
    root   constant uuid := ticket ->> 'root';
    major  constant smallint := substring(event_type from '[0-9]+$');
begin
    if ticket ->> 'outer' = '' and not mesh.has_bad_escape(record) then
        insert into mesh.request (event_id, request)
        values (coalesce((ticket ->> 'id')::uuid, mesh.version_id(root, major)), record)
        on conflict do nothing;
    end if;
    return 'null';
end
$function$;

-- Stores the rows that the claimed delivery or request with this seed has found and left
CREATE OR REPLACE FUNCTION mesh.record_rows(seed text, finding text, published text)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
declare
    tickets constant text := coalesce(nullif(current_setting('mesh.delivery', true), '"batch"'), current_setting('mesh.deliveries', true));
    ticket  jsonb;
    id      uuid;
begin
    -- A seed begins with the time in the id that it is derived from, so most tickets of a batch need no parsing.
    for ticket in select line::jsonb from string_to_table(tickets, chr(10)) as line where strpos(line, left(seed, 13)) > 0 loop
        id := coalesce(ticket ->> 'root', ticket ->> 'occurrence');
        if mesh.seed_of(ticket) = seed::uuid then
            if not ticket ? 'rebuild' then
                perform mesh.store_rows(id, ticket ->> 'subscriber', finding::jsonb, published);
            end if;
            exit;
        end if;
    end loop;
    return 'null';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.record_silent_request(ticket jsonb, flow uuid, record text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    added constant text := jsonb_build_object(
        'mesh.operation', ticket -> 'subscriber', 'mesh.context', coalesce(ticket -> 'inherited', '{}'));
begin
    insert into mesh.request (event_id, flow_id, request, recorded_at)
    values ((ticket ->> 'root')::uuid, flow, left(record, -1) || ',' || substr(added, 2), clock_timestamp())
    on conflict do nothing;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.refuse(why text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    raise exception 'mesh.publish: %', why using errcode = 'invalid_parameter_value';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.refuse_commit()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
begin
    raise exception 'mesh.apply: this transaction cannot be committed: a handler must leave the commit to its library, and a rehearsal '
                    'is rolled back' using errcode = 'invalid_transaction_termination';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.refuse_divergence()
 RETURNS trigger
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
begin
    if exists (select from mesh.held_event
               where (letter_event_id, subscriber, event_id) = (new.letter_event_id, new.subscriber, new.event_id)) then
        perform mesh.refuse(format('the stream holds %s %s, which this transaction has not published again',
                                   new.event_type, new.event_id));
    end if;
    return null;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.reopen_dead_letter(letter jsonb)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    redrive   constant uuid := letter #>> '{item,operation_id}';
    item      constant integer := letter #>> '{item,position}';
    locked    record;
begin
    select d.id, d.event_id, d.subscriber into locked from mesh.dead_letter d
    where d.id = (letter ->> 'id')::bigint
      and (d.state <> 'discarded' or exists (select from mesh.operation_item i
                                             where i.operation_id = redrive and i.position = item and i.outcome is null))
    for update of d skip locked;
    delete from mesh.inbox where event_id = locked.event_id and subscriber = locked.subscriber and no_effect = 'dead_letter';
    if not found then
        return false;
    end if;
    -- Arms the trigger below. `mesh.publish` removes such a dead letter with the last of its held events.
    update mesh.held_event set stream_sequence = stream_sequence
    where letter_event_id = locked.event_id and subscriber = locked.subscriber;
    if not found then
        delete from mesh.dead_letter where id = locked.id;
    end if;
    update mesh.operation_item set outcome = 'redriven', detail = null, ended_at = clock_timestamp()
    where operation_id = redrive and position = item;
    update mesh.operation set failures_in_row = 0, last_signature = null where operation_id = redrive;
    return true;
end
$function$;

create function mesh.reply_headers(location text, awaited_key text, body text) returns text language sql stable
return coalesce(array_to_json(
    case when location is not null then array[['location', location]] end
    || case when awaited_key is not null then array[['mesh-awaited-key', awaited_key]] end
    || case when body is not null then array[['content-type', 'application/json']] end)::text, '[]');

-- Ends the part of one handler in a batch, as a commit would
CREATE OR REPLACE FUNCTION mesh.reset_session(survey text)
 RETURNS text
 LANGUAGE plpgsql
AS $function$
declare
    session constant json := survey;
    levels  constant text[] := '{off, local, remote_write, on, remote_apply}';
    ticket  constant text := pg_catalog.current_setting('mesh.delivery', true);
    tickets constant text := pg_catalog.current_setting('mesh.deliveries', true);
    asked   integer;
begin
    if pg_catalog.current_setting('mesh.context', true) <> '' then
        perform mesh.refuse('mesh.set_context would not reach the events of this handler in a batch: run it alone');
    end if;
    -- Deferred triggers fire under the settings of their own handler.
    if (session ->> 'has_deferrable')::boolean then
        set constraints all immediate;
        set constraints all deferred;
    end if;
    -- As in `mesh.reset_settings`, the commit stays as durable as the strictest handler has asked.
    asked := greatest(pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')),
                      pg_catalog.array_position(levels, pg_catalog.current_setting('mesh.durability', true)));

    execute 'close all';
    discard temp;
    reset all;
    perform pg_catalog.set_config('role', session ->> 'role', true);
    -- The claim and `mesh.begin_batch` have set their own for the transaction only.
    perform pg_catalog.set_config(key, value, key like 'mesh.%' or key = 'idle_in_transaction_session_timeout')
    from pg_catalog.json_each_text(session -> 'settings');
    perform pg_catalog.set_config('mesh.delivery', ticket, true), pg_catalog.set_config('mesh.deliveries', tickets, true);
    set local lock_timeout = '100ms';

    if asked > pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')) then
        perform pg_catalog.set_config('synchronous_commit', levels[asked], true),
                pg_catalog.set_config('mesh.durability', levels[asked], true);
    end if;
    if session ->> 'initially_immediate' is not null then
        execute 'set constraints ' || (session ->> 'initially_immediate') || ' immediate';
    end if;
    -- `close all` has closed the cursor that guards the claims.
    perform mesh.await_apply();
    return 'null';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.reset_settings()
 RETURNS void
 LANGUAGE plpgsql
AS $function$
declare
    levels constant text[] := '{off, local, remote_write, on, remote_apply}';
    -- `mesh.durability` remembers the level while a later handler lowers it.
    asked  constant integer := greatest(pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')),
                                        pg_catalog.array_position(levels, pg_catalog.current_setting('mesh.durability', true)));
begin
    reset all;
    if asked > pg_catalog.array_position(levels, pg_catalog.current_setting('synchronous_commit')) then
        perform pg_catalog.set_config('synchronous_commit', levels[asked], true),
                pg_catalog.set_config('mesh.durability', levels[asked], true);
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.saga_key(saga text, key text)
 RETURNS text
 LANGUAGE plpgsql
 STABLE
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
AS $function$
begin
    return coalesce((select * from mesh.stored_saga_key(saga, key)), key);
end
$function$;

-- Stores the state that the claimed step has left, and cancels the deadlines of a saga that it has ended
CREATE OR REPLACE FUNCTION mesh.save_saga(key text, state text, version text, ended text)
 RETURNS text
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
begin
    perform mesh.save_sagas(array[mesh.claimed_step()], array[json_build_object(
        'key', key, 'state', state::json, 'version', version::integer, 'ended', ended::boolean)]);
    return 'null';
end
$function$;

CREATE OR REPLACE FUNCTION mesh.save_sagas(tickets jsonb[], sagas json[])
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_hashjoin TO 'off'
 SET enable_mergejoin TO 'off'
AS $function$
declare
    problem text;
begin
    with step as materialized (
        select ticket, saga_left is not null as has_run, n.state as new_state, n.version as new_version, n.ended, s.*
        from unnest(tickets, sagas) as _ (ticket, saga_left)
        left join json_to_record(saga_left) as n (key text, state json, version integer, ended boolean) on true
        left join lateral (select * from mesh.saga_state s
                           where s.saga = ticket #>> '{step,saga}'
                             and s.key = (select coalesce(n.key, mesh.saga_key(ticket #>> '{step,saga}', ticket #>> '{step,key}')))
                           offset 0) s on true
        where ticket ? 'step'
    ), recorded as (
        insert into mesh.saga_step (saga, subscriber, event_id, key, state, version, steps)
        select saga, ticket ->> 'subscriber', (ticket ->> 'occurrence')::uuid, key, state, version, steps from step where has_run
        on conflict do nothing
    ), cancelled as (
        delete from mesh.scheduled s using step
        where step.ended and step.quiet_from is null and s.partition_key = any (mesh.spellings(step.key))
          and ticket #> '{step,subscribers}' ? split_part(split_part(s.emitter, '@', 1), '/', 2) and s.cause_id <> (ticket ->> 'id')::uuid
        returning s.id
    ), saved as (
        update mesh.saga_state s
        set state = new_state, version = new_version, steps = s.steps + 1,
            quiet_from = case when ended then greatest(now(), (
                select max(due_at) from mesh.scheduled where partition_key = s.key and id not in (select id from cancelled))) end,
            keyed_by_field = case when ended then array(select jsonb_array_elements_text(ticket #> '{step,keyed_by_field}')) end
        from step where (s.saga, s.key) = (step.saga, step.key) and new_state is not null
    ), blank as (
        delete from mesh.saga_state s using step
        where (s.saga, s.key) = (step.saga, step.key) and step.state is null and new_state is null
    )
    select format('saga %s, key %s: the step has left no state, and one is stored', saga, key) into problem
    from step where has_run and new_state is null and state is not null limit 1;
    if found then
        perform mesh.refuse(problem);
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.schedule(event_type mesh.event_type, key anynonarray, body jsonb, delay interval DEFAULT NULL::interval, due_at timestamp with time zone DEFAULT NULL::timestamp with time zone, cause jsonb DEFAULT NULL::jsonb, emitter text DEFAULT 'sql'::text, revision integer DEFAULT 1)
 RETURNS uuid
 LANGUAGE sql
AS $function$select mesh.schedule(event_type::pg_catalog.text, key::pg_catalog.text, body::pg_catalog.json, delay, due_at, cause, emitter,
                         revision)$function$;

create function mesh.schedule(event_type mesh.event_type, key text, body jsonb, delay interval default null,
                              due_at timestamptz default null, cause jsonb default null, emitter text default 'sql',
                              revision integer default 1)
returns uuid language sql
return mesh.schedule(event_type::text, key, body::json, delay, due_at, cause, emitter, revision);

CREATE OR REPLACE FUNCTION mesh.schedule(event_type text, key anynonarray, body json, delay interval DEFAULT NULL::interval, due_at timestamp with time zone DEFAULT NULL::timestamp with time zone, cause jsonb DEFAULT NULL::jsonb, emitter text DEFAULT 'sql'::text, revision integer DEFAULT 1)
 RETURNS uuid
 LANGUAGE sql
AS $function$select mesh.schedule(event_type, key::pg_catalog.text, body, delay, due_at, cause, emitter, revision)$function$;

-- Schedules an event, in the transaction of the caller. Returns its id
CREATE OR REPLACE FUNCTION mesh.schedule(event_type text, key text, body json, delay interval DEFAULT NULL::interval, due_at timestamp with time zone DEFAULT NULL::timestamp with time zone, cause jsonb DEFAULT NULL::jsonb, emitter text DEFAULT 'sql'::text, revision integer DEFAULT 1)
 RETURNS uuid
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
#variable_conflict use_variable
declare
    due    constant timestamptz := coalesce(due_at, clock_timestamp() + delay);
    staged record;
begin
    if num_nonnulls(delay, due_at) <> 1 or due not between '0001-01-01Z' and '9999-12-31Z' then
        raise exception 'mesh.schedule: give either `delay` or `due_at`, within the years 1 to 9999'
            using errcode = 'invalid_parameter_value';
    end if;
    staged := mesh.stage(event_type, key, body, cause, emitter, revision, due_at, delay);
    -- When a lost transaction is repeated late, the stream may already hold what it scheduled.
    if exists (select from mesh.outbox_sent s where s.event_id = staged.id) then
        return staged.id;
    end if;
    insert into mesh.key_version (partition_key, version)
    select key, 0 where not exists (select from mesh.key_version k where k.partition_key = key)
    on conflict do nothing;
    insert into mesh.scheduled
        (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
    values (due, regexp_replace(event_type, '[.]v[0-9]+$', ''), key, staged.flow, staged.caused_by, staged.emitter,
            array[staged.id], array[format('evt.%s.%s', event_type, staged.bucket)], array[event_type], array[staged.headers],
            array[convert_to(body::text, 'UTF8')]);
    return staged.id;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.schedule_staged(versions mesh.staged[], due timestamp with time zone, flow uuid, caused_by uuid, emitter text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    first constant mesh.staged := versions[1];
begin
    -- When a lost transaction is repeated late, the stream may already hold what it scheduled.
    if exists (select from mesh.outbox_sent s where s.event_id = first.id) then
        return;
    end if;
    insert into mesh.key_version (partition_key, version)
    select first.key, 0 where not exists (select from mesh.key_version k where k.partition_key = first.key)
    on conflict do nothing;
    insert into mesh.scheduled
        (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
    select due, regexp_replace(first.event_type, '[.]v[0-9]+$', ''), first.key, flow, caused_by, emitter, array_agg(v.id),
           array_agg('evt.' || v.event_type || '.' || v.bucket), array_agg(v.event_type), array_agg(v.headers),
           array_agg(convert_to(v.body, 'UTF8'))
    from unnest(versions) v;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.schema_problem(value jsonb, schema jsonb, path text)
 RETURNS text
 LANGUAGE plpgsql
 IMMUTABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    kind    constant text := jsonb_typeof(value);
    wanted  constant text := schema ->> 'type';
    problem text;
    name    text;
    spelled text collate "C";
begin
    if kind <> replace(wanted, 'integer', 'number') then
        return format('%s must be of type %s, and is of type %s', path, wanted, kind);
    elsif not schema -> 'enum' @> jsonb_build_array(value) then
        return format('%s must be one of %s', path, schema -> 'enum');
    elsif kind = 'string' then
        spelled := value #>> '{}';
        if length(spelled) < (schema ->> 'minLength')::bigint or length(spelled) > (schema ->> 'maxLength')::bigint
           or spelled !~ (schema ->> 'regex') then
            return format('%s must %s', path, schema ->> 'form');
        end if;
    elsif kind = 'number' then
        return case
            when wanted = 'integer' and value::numeric % 1 <> 0 then format('%s must be an integer', path)
            when value < schema -> 'minimum' then format('%s must be at least %s', path, schema -> 'minimum')
            when value > schema -> 'maximum' then format('%s must be at most %s', path, schema -> 'maximum')
        end;
    elsif kind = 'array' then
        if jsonb_array_length(value) < (schema ->> 'minItems')::bigint then
            return format('%s must have at least %s items', path, schema -> 'minItems');
        end if;
        for item in 0 .. jsonb_array_length(value) - 1 loop
            problem := mesh.schema_problem(value -> item, schema -> 'items', format('%s[%s]', path, item));
            exit when problem is not null;
        end loop;
    elsif kind = 'object' then
        for field in 0 .. coalesce(jsonb_array_length(schema -> 'fields'), 0) - 1 loop
            name := schema -> 'fields' -> field ->> 'name';
            if value ? name then
                problem := mesh.schema_problem(value -> name, schema -> 'fields' -> field, path || '.' || name);
            elsif schema -> 'fields' -> field ? 'required' then
                problem := format('%s.%s is required', path, name);
            end if;
            exit when problem is not null;
        end loop;
    end if;
    return problem;
end
$function$;

-- The seed from which the handler of a delivery or a request derives its own ids
create function mesh.seed_of(ticket jsonb) returns uuid language sql stable
return mesh.derive_id(coalesce(ticket ->> 'root', ticket ->> 'occurrence')::uuid, 'mesh.named.1',
                      concat(ticket ->> 'service', '/', ticket ->> 'subscriber'), 'seed');

CREATE OR REPLACE FUNCTION mesh.select_rows(relation regclass, keys jsonb)
 RETURNS TABLE(content json, writer xid)
 LANGUAGE plpgsql
 STABLE STRICT
 SET "TimeZone" TO 'UTC'
AS $function$
declare
    most       constant integer := 1000;
    conditions text;
    missing    text;
    selected   integer;
begin
    select string_agg(format('%I = any (array(select jsonb_array_elements_text($1 -> %L))::%s[])', name, name, format_type(atttypid, -1)),
                      ' and '),
           min(name) filter (where atttypid is null)
    into conditions, missing
    from jsonb_object_keys(keys) as name left join pg_attribute on attrelid = relation and attname = name::name;
    if missing is not null then
        raise 'it has no column %', missing;
    end if;
    return query execute format('select to_json(t.*), t.xmin from %s t where %s limit %s', relation, coalesce(conditions, 'true'), most + 1)
        using keys;
    get diagnostics selected = row_count;
    if selected > most then
        raise 'the flow has more than % of its rows: select them with a key', most;
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.set_context(name text, value anynonarray)
 RETURNS void
 LANGUAGE sql
AS $function$select mesh.set_context(name, value::pg_catalog.text)$function$;

-- Sets a context value for each later mesh.publish of this transaction
CREATE OR REPLACE FUNCTION mesh.set_context(name text, value text)
 RETURNS void
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    context constant jsonb := coalesce(nullif(current_setting('mesh.context', true), ''), '{}');
begin
    if (name collate "C" ~ '^[a-z0-9]{1,17}$') is not true then
        perform mesh.refuse(format('bad context name %L: it must be 1 to 17 lower-case letters and digits', left(name, 200)));
    end if;
    perform set_config('mesh.context', (context || jsonb_build_object('ce-ctx' || name, value))::text, true);
    -- Refuses a bad value here, and not at a later publish.
    perform mesh.inherited_headers(null);
end
$function$;

CREATE OR REPLACE FUNCTION mesh.settle_held(version mesh.staged)
 RETURNS boolean
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
AS $function$
declare
    held mesh.held_event;
begin
    if not exists (select from mesh.held_event h
                   join mesh.dead_letter d on d.event_id = h.letter_event_id and d.subscriber = h.subscriber
                   where h.partition_key = version.key and (d.state <> 'discarded' or h.event_id = version.id)) then
        return false;
    end if;
    delete from mesh.held_event h using mesh.dead_letter d
    where d.event_id = h.letter_event_id and d.subscriber = h.subscriber and d.state <> 'discarded'
      and (h.event_id, h.event_type, h.partition_key) = (version.id, version.event_type, version.key)
      and convert_from(h.payload, 'UTF8')::jsonb = version.body::jsonb
    returning h.* into held;
    if not found then
        perform mesh.refuse(format(
            'the key %s is held after a rollback of the database; settle `meshctl dead list --reason diverged` first', version.key));
    end if;
    delete from mesh.dead_letter d
    where d.event_id = held.letter_event_id and d.subscriber = held.subscriber
      and not exists (select from mesh.held_event h where h.letter_event_id = d.event_id and h.subscriber = d.subscriber);
    return true;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.sha1(message bytea)
 RETURNS bytea
 LANGUAGE plpgsql
 IMMUTABLE STRICT
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET standard_conforming_strings TO 'on'
AS $function$
declare
    mask   constant bigint := 4294967295;
    padded constant bytea := message || '\x80'::bytea || decode(repeat('00', (119 - length(message) % 64) % 64), 'hex')
                             || int8send(length(message) * 8::bigint);
    h bigint[] := array[1732584193, 4023233417, 2562383102, 271733878, 3285377520];
    w bigint[];
    a bigint; b bigint; c bigint; d bigint; e bigint; t bigint;
begin
    for block in 0 .. length(padded) / 64 - 1 loop
        a := h[1]; b := h[2]; c := h[3]; d := h[4]; e := h[5];
        for i in 0 .. 79 loop
            if i < 16 then
                w[i] := ('x' || encode(substr(padded, block * 64 + i * 4 + 1, 4), 'hex'))::bit(32)::bigint;
            else
                t := w[i - 3] # w[i - 8] # w[i - 14] # w[i - 16];
                w[i] := ((t << 1) | (t >> 31)) & mask;
            end if;
            t := (((a << 5) | (a >> 27)) + e + w[i] + case i / 20
                      when 0 then ((b & c) | ((b # mask) & d)) + 1518500249
                      when 1 then (b # c # d) + 1859775393
                      when 2 then ((b & c) | (b & d) | (c & d)) + 2400959708
                      else (b # c # d) + 3395469782
                  end) & mask;
            e := d; d := c; c := ((b << 30) | (b >> 2)) & mask; b := a; a := t;
        end loop;
        h := array[(h[1] + a) & mask, (h[2] + b) & mask, (h[3] + c) & mask, (h[4] + d) & mask, (h[5] + e) & mask];
    end loop;
    return (select string_agg(substr(int8send(word), 5), '' order by n) from unnest(h) with ordinality as _ (word, n));
end
$function$;

create or replace function mesh.spellings(key text) returns text[] language sql immutable
return case when mesh.is_hyphenated_uuid(key) then array[key, lower(key), upper(key)] else array[key] end;

CREATE OR REPLACE FUNCTION mesh.stage(event_type text, key text, body json, cause jsonb, INOUT emitter text, revision integer, due_at timestamp with time zone, delay interval, OUT id uuid, OUT flow uuid, OUT caused_by uuid, OUT bucket integer, OUT headers text)
 RETURNS record
 LANGUAGE plpgsql
 SET search_path TO 'pg_catalog', 'pg_temp'
 SET jit TO 'off'
AS $function$
declare
    ticket constant jsonb := case when cause is null or cause ? 'delivery' then nullif(current_setting('mesh.delivery', true), '') end;
    staged record := mesh.stage_under(ticket, null, event_type, key, body, cause, emitter, revision, due_at, delay);
begin
    emitter := staged.emitter;
    id := staged.id;
    flow := staged.flow;
    caused_by := staged.caused_by;
    bucket := staged.bucket;
    headers := staged.headers;
end
$function$;

-- Checks one effect of a library, and gives each version of its event an id and headers
CREATE OR REPLACE FUNCTION mesh.stage_effect(place bigint, ticket jsonb, ordinal integer, sent mesh.sent_effect, first_key text)
 RETURNS mesh.effect
 LANGUAGE plpgsql
AS $function$
declare
    context  text;
    delay    interval;
    due      timestamptz;
    staged   record;
    newest   mesh.staged;
    versions mesh.staged[];
begin
    if ticket = 'false' then
        perform mesh.refuse('a delivery that mesh.claim_all has not claimed can have no effects');
    elsif sent.starts_flow and sent."do" <> 'publish' then
        perform mesh.refuse('only `publish` can have `starts_flow`');
    elsif sent."do" = 'cancel' then
        return row(place, sent."do", sent.event, sent.key, null, null, null, null, null, true)::mesh.effect;
    elsif sent."do" = 'publish' and num_nonnulls(sent.delay_ms, sent.due_at) = 0 then
        due := null;
    elsif sent."do" = 'schedule' and num_nonnulls(sent.delay_ms, sent.due_at) = 1
          and coalesce(sent.delay_ms between 0 and 3e13, sent.due_at between '0001-01-01Z' and '9999-12-31Z') then
        delay := make_interval(secs => sent.delay_ms / 1000);
        -- When a lost delivery is repeated, a delay counts from its original time.
        due := coalesce(sent.due_at, coalesce((ticket #>> '{redo,time}')::timestamptz, clock_timestamp()) + delay);
    else
        perform mesh.refuse('an effect is `publish`, `cancel`, or `schedule` with a `delay_ms` from 0 or a `due_at`');
    end if;

    if sent.context is not null then
        context := coalesce(current_setting('mesh.context', true), '');
        perform mesh.set_context(added.key, added.value) from jsonb_each_text(sent.context) as added;
    end if;
    staged := mesh.stage_under(ticket, ordinal, sent.type, sent.key, sent.data, null, 'sql', coalesce(sent.revision, 1), sent.due_at, delay);
    if sent.context is not null then
        context := set_config('mesh.context', context, true);
    end if;

    newest := row(staged.id, sent.type, sent.key, staged.bucket, staged.headers, sent.data::text)::mesh.staged;
    if sent.starts_flow then
        -- A request that continues no flow is in that of its first event.
        newest.headers := mesh.in_own_flow(newest.headers, sent.key, coalesce((ticket ->> 'flow')::uuid, mesh.flow_id(first_key)));
        staged.flow := mesh.flow_id(sent.key);
    end if;
    if sent.older is not null then
        versions := array(select mesh.older_version(ticket, newest, older) from json_array_elements(sent.older) as older);
    end if;
    return row(place, sent."do", split_part(sent.type, '.', 1) || '.' || split_part(sent.type, '.', 2), sent.key, versions || newest,
               due, staged.flow, staged.caused_by, staged.emitter, true)::mesh.effect;
end
$function$;

-- Stages the effects of all members of a batch, in their order
CREATE OR REPLACE FUNCTION mesh.stage_effects(tickets jsonb[], members json[])
 RETURNS mesh.effect[]
 LANGUAGE plpgsql
AS $function$
declare
    is_declared constant boolean := exists (select from mesh.declaration where paused_until is null or paused_until < now());
    listed      record;
    place       bigint;
    ticket      jsonb;
    ordinal     integer;
    first_event mesh.staged;
    -- The emitter and the type that were last found in the declarations.
    declared    text[];
    effect      mesh.effect;
    effects     mesh.effect[] := '{}';
begin
    for listed in
        select member.place, outcome.flow, unnest(outcome.effects) as sent
        from unnest(members) with ordinality as member (json, place),
             json_to_record(member.json) as outcome (flow text, effects mesh.sent_effect[])
    loop
        if place is distinct from listed.place then
            place := listed.place;
            ticket := tickets[place];
            ordinal := 0;
            first_event := null;
            if listed.flow is not null and ticket ? 'root' then
                ticket := ticket || jsonb_build_object('flow', mesh.flow_id(listed.flow));
            end if;
        elsif first_event.id is not null and not ticket ? 'id' then
            -- A request's first event causes the later ones.
            ticket := ticket || jsonb_build_object('id', first_event.id);
        end if;

        effect := mesh.stage_effect(place, ticket, ordinal, listed.sent, first_event.key);
        if effect.action = 'cancel' then
            effect.is_valid := effect.event collate "C" ~ '^[a-z0-9_]+[.][a-z0-9_]+$' and mesh.is_header_token(effect.key)
                and (not is_declared or exists (select from mesh.declared_event where starts_with(event_type, effect.event || '.')));
        else
            ordinal := ordinal + 1;
            if is_declared and ticket ? 'root' and declared is distinct from array[ticket ->> 'emitter', (listed.sent).type] then
                effect.is_valid := exists (select from mesh.declared_event
                                           where event_type = (listed.sent).type and ticket ->> 'emitter' = any (emitters));
                declared := case when effect.is_valid then array[ticket ->> 'emitter', (listed.sent).type] end;
            end if;
        end if;
        if effect.action = 'publish' and first_event.id is null then
            first_event := effect.versions[cardinality(effect.versions)];
        end if;
        effects := array_append(effects, effect);
    end loop;
    return effects;
end
$function$;

-- Gives an event its id and headers. Only a batch passes an ordinal, and checks the declarations itself
CREATE OR REPLACE FUNCTION mesh.stage_under(ticket jsonb, ordinal integer, event_type text, key text, body json, cause jsonb, INOUT emitter text, revision integer, due_at timestamp with time zone, delay interval, OUT id uuid, OUT flow uuid, OUT caused_by uuid, OUT bucket integer, OUT headers text)
 RETURNS record
 LANGUAGE plpgsql
AS $function$
declare
    is_request  constant boolean := coalesce(ticket ? 'root', false);
    parts       constant text[] := string_to_array(event_type, '.');
    service     text := ticket ->> 'service';
    major       integer;
    problem     text;
    occurrence  uuid;
    hops        integer;
    traceparent text;
    lines       text[];
    inherited   text[];
    pair        text[];
    previous    timestamptz;
    is_first    boolean;
    setting     text;
begin
    if service is null then
        service := (select name from mesh.service);
    elsif emitter = 'sql' then
        emitter := ticket ->> 'emitter';
    end if;
    problem := mesh.event_problem(ticket, service, event_type, key, body, emitter, revision);
    -- In a delivery, the ticket has said what may be published.
    if problem is null and ordinal is null then
        problem := mesh.declaration_problem(
            event_type, case when ticket is null or is_request then split_part(emitter, '@', 1) end, body);
    end if;
    if problem is not null then
        perform mesh.refuse(problem);
    end if;

    major := substr(parts[3], 2);
    emitter := service || '/' || emitter || case when strpos(emitter, '@') = 0 then '@0' else '' end;
    if is_request then
        -- As in Rust, the first published event has the request's own id, and causes the later ones.
        caused_by := ticket ->> 'id';
        occurrence := ticket ->> 'root';
        flow := coalesce((ticket ->> 'flow')::uuid, mesh.flow_id(key));
        if flow = '00000000-0000-0000-0000-000000000000' then
            perform mesh.refuse(format('the key %s of the first event of a flow is the nil UUID', key));
        end if;
        hops := (caused_by is not null)::integer;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif ticket is not null then
        caused_by := ticket ->> 'id';
        occurrence := ticket ->> 'occurrence';
        flow := ticket ->> 'flow';
        hops := (ticket ->> 'hops')::integer + 1;
        traceparent := ticket ->> 'traceparent';
        cause := ticket -> 'inherited';
    elsif cause is not null then
        select c.id, c.occurrence, c.flow, c.hops + 1, c.traceparent into caused_by, occurrence, flow, hops, traceparent
        from mesh.read_cause(cause) c;
    else
        select l.occurrence, l.flow, l.hops into occurrence, flow, hops from mesh.lineage(key, null, emitter) l;
    end if;
    if current_setting('mesh.context', true) <> '' or cause::text collate "C" ~* '"(ce-)?(ctx|duetime)' then
        foreach pair slice 1 in array coalesce(mesh.inherited_headers(cause), '{{ce-duetime,null}}') loop
            if pair[1] = 'ce-duetime' and due_at is not null then
                previous := pair[2];
            elsif pair[2] is not null then
                inherited := inherited || array[pair];
            end if;
        end loop;
    end if;
    if caused_by is not null then
        -- A flow in which time passes is recurring, and no loop.
        if delay > '0' or date_trunc('milliseconds', due_at) > coalesce(previous, '-infinity') then
            hops := 1;
        elsif hops > 32 then
            perform mesh.refuse(format('the event would be %s hops from the start of its flow, at most 32 are allowed', hops));
        end if;
    end if;
    if ordinal is not null then
        occurrence := mesh.occurrence_id(occurrence, split_part(emitter, '@', 1), ordinal);
    elsif caused_by is not null or is_request then
        occurrence := mesh.next_occurrence(occurrence, split_part(emitter, '@', 1));
    end if;
    is_first := is_request and caused_by is null and due_at is null and delay is null;
    if is_first then
        occurrence := ticket ->> 'root';
    end if;
    id := mesh.version_id(occurrence, major);
    bucket := mesh.bucket(key);

    lines := array[['ce-specversion', '1.0'], ['ce-id', id::text], ['ce-source', 'urn:mesh:' || service],
                   ['ce-type', event_type], ['ce-subject', key], ['ce-datacontenttype', 'application/json'],
                   ['content-type', 'application/json'],
                   ['ce-dataschema', format('urn:mesh:schema:%s.%s:%s:%s', parts[1], parts[2], major, revision)],
                   ['ce-correlationid', flow::text], ['ce-partitionkey', key], ['ce-emitter', emitter], ['mesh-hops', hops::text]]
             || case when caused_by is not null then array[['ce-causationid', caused_by::text]] end
             || case when major > 1 then array[['ce-occurrenceid', occurrence::text]] end
             || case when traceparent is not null then array[['ce-traceparent', traceparent]] end
             || case when ticket ? 'gave_up' then array[['ce-gaveup', ticket ->> 'gave_up']] end
             || inherited;
    if due_at is not null then
        lines := lines || array[['ce-duetime', to_char(due_at at time zone 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')]];
    end if;
    if due_at is not null or delay is not null then
        lines := lines || array[['ce-scheduled', 'true']];
    end if;
    if is_first then
        lines := lines || case when ticket ? 'digest' then array[['ce-requestdigest', ticket ->> 'digest']] end;
        if ordinal is null then
            setting := set_config('mesh.delivery', (ticket || jsonb_build_object('id', id))::text, true);
        end if;
    end if;
    -- Spelled as the runtime does, without spaces: a capture searches this text.
    headers := array_to_json(lines);
end
$function$;

CREATE OR REPLACE FUNCTION mesh.store_rows(event_id uuid, handler text, finding jsonb, published text)
 RETURNS void
 LANGUAGE plpgsql
AS $function$
declare
    by_table constant jsonb := case when published is null then finding -> 'by_table' else mesh.add_writes(finding, published) end;
begin
    -- The handler may have switched to a role of its own.
    if by_table <> '{}' and has_table_privilege('mesh.found_rows', 'update') then
        insert into mesh.found_rows as stored (event_id, handler, tables, snapshot_start, snapshot_end, started_at)
        values (event_id, handler, by_table, (finding ->> 'snapshot')::pg_snapshot,
                case when published is not null then pg_current_snapshot() end, (finding ->> 'at')::timestamptz)
        on conflict on constraint found_rows_pkey do update
        set tables = excluded.tables, transaction_id = excluded.transaction_id, snapshot_start = excluded.snapshot_start,
            snapshot_end = excluded.snapshot_end, started_at = excluded.started_at, recorded_at = excluded.recorded_at
        where stored.snapshot_end is null;
    end if;
end
$function$;

CREATE OR REPLACE FUNCTION mesh.stored_saga_key(saga text, key text)
 RETURNS SETOF text
 LANGUAGE sql
 STABLE
AS $function$
    select spelling from unnest(mesh.spellings(key)) with ordinality as _ (spelling, rank)
    where (rank = 1 or spelling <> key)
      and exists (select from mesh.saga_state s where s.saga = stored_saga_key.saga and s.key = spelling offset 0)
    order by rank limit 1
$function$;

-- The role, settings and constraint modes that mesh.reset_session restores
CREATE OR REPLACE FUNCTION mesh.survey_session()
 RETURNS text
 LANGUAGE plpgsql
AS $function$
begin
    return (
        with setting (name, value) as (
            select name, pg_catalog.current_setting(name) from pg_catalog.pg_settings
            where source = 'session' and name not like 'transaction\_%'
            union
            select name, nullif(pg_catalog.current_setting(name, true), '')
            from mesh.custom_settings() as custom (name)
        ), deferrable_constraint as (
            -- A constraint in a schema that the role may not use cannot be named, and so stays deferred until each handler's end.
            select pg_catalog.format('%s.%I', c.connamespace::regnamespace, c.conname) as name,
                   not c.condeferred and pg_catalog.has_schema_privilege(c.connamespace, 'usage')
                   and not pg_catalog.pg_is_other_temp_schema(c.connamespace) as is_immediate
            from pg_catalog.pg_trigger t join pg_catalog.pg_constraint c on c.oid = t.tgconstraint
            where t.tgdeferrable and t.tgrelid <> 'mesh.held_event'::regclass
        )
        select pg_catalog.json_build_object(
            'role', pg_catalog.current_setting('role'),
            'settings', (select pg_catalog.json_object_agg(name, value) from setting where value is not null),
            'has_deferrable', exists (select from deferrable_constraint),
            'initially_immediate', (select pg_catalog.string_agg(distinct name, ', ') from deferrable_constraint where is_immediate))
    );
end
$function$;

create function mesh.uuid_of(bytes bytea, version integer) returns uuid language sql immutable strict
return encode(set_byte(set_byte(substr(bytes, 1, 16), 6, (get_byte(bytes, 6) & 15) | (version << 4)),
                       8, (get_byte(bytes, 8) & 63) | 128), 'hex')::uuid;

create function mesh.uuid_v5(name text) returns uuid language sql stable strict
return mesh.uuid_of(mesh.sha1(uuid_send('6ba7b811-9dad-11d1-80b4-00c04fd430c8') || convert_to(name, 'UTF8')), 5);

CREATE OR REPLACE FUNCTION mesh.uuid_v7()
 RETURNS uuid
 LANGUAGE plpgsql
AS $function$
declare
    bytes constant bytea := substr(int8send(floor(extract(epoch from clock_timestamp()) * 1000)::bigint), 3)
                            || substr(uuid_send(gen_random_uuid()), 7);
begin
    return mesh.uuid_of(bytes, 7);
end
$function$;

-- The id of one major version of an occurrence
create function mesh.version_id(occurrence uuid, major integer) returns uuid language sql stable
return case when major > 1 then mesh.derive_id(occurrence, 'mesh.major.1', '', int2send(major::smallint)) else occurrence end;
