-- The types, tables and views of the schema `mesh` after all migrations. Its routines are in migrations/routines.
-- `cargo xtask schemas` generates this file.
-- It is for reading, not for running: it leaves out partitions, privileges, storage settings and initial rows.

create type mesh.effect as (place bigint, action text, event text, key text, versions mesh.staged[], due timestamp with time zone, flow uuid, caused_by uuid, emitter text, is_valid boolean);

create domain mesh.event_type as text;

create type mesh.sent_effect as (do text, type text, revision integer, key text, data json, older json, context jsonb, delay_ms numeric, due_at timestamp with time zone, event text, starts_flow boolean, key_field text, is_entry boolean);

create type mesh.sent_request as (operation text, route text, path jsonb, body json, context jsonb, traceparent text, idempotency_key text, recorded boolean, rerun text, user_id text, credentials text, build text, source_digest text);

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
CREATE INDEX call_open ON mesh.call USING btree (subscriber, first_called_at) WHERE (result IS NULL);

-- The next run of each cron schedule; it advances in the transaction that publishes a run
create table mesh.cron (
    name text not null,
    next_at timestamp with time zone not null,
    updated_at timestamp with time zone not null,
    -- The latest missed runs that were too many to be made up
    omission text,
    omitted_at timestamp with time zone,
    -- The deliveries of the latest run to the service itself, until they have finished
    deliveries jsonb,
    -- Set by a build that lacks the schedule, and cleared by one that has it
    undeclared_at timestamp with time zone,
    -- The time that the schedule had reached when the clock was last set back
    set_back_from timestamp with time zone,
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
    -- A later event of its key that was handled while its subscriber was out of the key order
    overtaken_by uuid,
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
CREATE TRIGGER dead_letter_overtakes AFTER DELETE ON mesh.dead_letter FOR EACH ROW WHEN ((old.state <> 'discarded'::text)) EXECUTE FUNCTION mesh.overtake_by_letter();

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

-- The kinds of the flows that entry events of this service have begun
create table mesh.entry_kind (
    kind bytea not null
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

-- The flows that this service has seen, if they have a context or their key is no UUID
create table mesh.flow (
    flow_id uuid not null,
    -- The headers of one context that its events have had
    context jsonb,
    -- Only in a replay: it was captured with an id that has no kind, which its entry event gets again
    keeps_id boolean not null default false
);
CREATE INDEX flow_by_id ON mesh.flow USING btree (flow_id);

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
    -- How far the service has settled the stream. Events that expire beyond it are a gap
    read_position jsonb,
    -- The gaps that operators have accepted, each with who and why
    accepted_gaps jsonb not null default '[]'::jsonb,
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
    -- A tilde and a digest of the caller, or an asterisk for a caller without a name; anything else is from 0.6.0 or earlier
    scope text not null default ''::text,
    -- Salted digest of the secrets and credentials of a request to 0.6.0
    credentials text,
    -- Nonce, ciphertext and tag of the reply in AES-256-GCM; without it, a repeat gets the status, headers and body
    encrypted_reply bytea,
    constraint idempotency_pkey PRIMARY KEY (operation, key, scope)
);
CREATE INDEX idempotency_created_at ON mesh.idempotency USING btree (created_at);
CREATE INDEX idempotency_named ON mesh.idempotency USING btree ((((operation || ' '::text) || key))) WHERE ("left"(scope, 1) = '~'::text);
CREATE INDEX idempotency_older ON mesh.idempotency USING btree ((((operation || ' '::text) || key))) WHERE ("left"(scope, 1) <> ALL (ARRAY['*'::text, '~'::text]));
CREATE TRIGGER idempotency_refuses_used_key BEFORE INSERT ON mesh.idempotency FOR EACH ROW WHEN (((NOT starts_with(new.key, 'restored '::text)) AND (new.fingerprint <> '\x'::bytea))) EXECUTE FUNCTION mesh.refuse_used_key();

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
    -- A program committed the claim without any work, and has not reported success yet
    is_claimed_alone boolean,
    constraint inbox_pkey PRIMARY KEY (event_id, subscriber)
) partition by RANGE (event_id);
CREATE INDEX inbox_settled_at ON ONLY mesh.inbox USING brin (settled_at) WITH (pages_per_range='32', autosummarize='on');

-- The last ce-sequence given out per key
create table mesh.key_version (
    partition_key text not null,
    version bigint not null,
    -- The key was in use before flow ids had a kind, so its flow may have an id without one
    predates_kinds boolean not null default false,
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
    -- The build that had failed before the operation
    build text,
    constraint operation_item_operation_fkey FOREIGN KEY (operation_id) REFERENCES mesh.operation(operation_id) ON DELETE CASCADE,
    constraint operation_item_outcome_check CHECK ((outcome = ANY (ARRAY['redriven'::text, 'failed'::text, 'settled'::text, 'waits'::text, 'refused'::text, 'discarded'::text, 'returned'::text]))),
    constraint operation_item_pkey PRIMARY KEY (operation_id, "position")
);
CREATE INDEX operation_item_event ON mesh.operation_item USING btree (event_id);
CREATE INDEX operation_item_member ON mesh.operation_item USING btree (member);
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
    -- Run 0 fills a new subscriber: it resets nothing, and applies only what the inbox lacks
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
    -- What the stream no longer had for run 0
    omission text,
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
    -- The version of the type that wrote the state; negated once its personal fields have expired
    version integer not null default 1,
    -- How many steps have run on the state
    steps bigint not null default 0,
    -- Null until the saga ends. Then its last step or last scheduled event, and infinity once it was examined for personal fields
    quiet_from timestamp with time zone,
    -- Of an ended saga: the subscribers whose dead letters may concern it under another key
    keyed_by_field text[],
    -- The flow of its last step, by which an erasure finds it; null if 0.6.0 or an earlier release has run that step
    flow_id uuid,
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
    -- When its last pause ended
    resumed_at timestamp with time zone,
    resumed_by text,
    resume_reason text,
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
