//! Lists the tables that can hold personal data, and how each is searched and erased.

/// One search of a table. The fields after `name` are SQL over its row `t`.
#[derive(Debug)]
pub(super) struct Table {
    /// The table, in the schema `mesh`.
    pub(super) name: &'static str,
    /// The columns that are searched as text.
    pub(super) texts: &'static str,
    /// The bytes that are searched.
    pub(super) bytes: &'static str,
    pub(super) kind: Kind,
    /// The flow, if the row is a copy of an event. For a saga state, the flow of its last step.
    pub(super) flow: &'static str,
    /// The id of the event, or the key of the flow, that the row is about.
    pub(super) about: &'static str,
    /// The saga and the key of a saga state.
    pub(super) state: &'static str,
    pub(super) is_open: &'static str,
    /// The rows that are searched.
    pub(super) filter: &'static str,
    /// The assignments that blank a row which has to stay. Other rows are deleted.
    pub(super) blank: Option<&'static str>,
    /// Another table, and the condition for its row `e` that is erased in place of `t`.
    pub(super) leads_to: Option<(&'static str, &'static str)>,
}

/// The rule by which a search selects a row.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Readable,
    EncryptedReply,
    SagaState,
    LastStep,
}

/// The id of a request's first event, or the flow of a request that has published nothing.
const REQUEST: &str = "coalesce((select r.flow_id from mesh.request r where r.event_id = t.root_id), root_id)";

const IS_UNSETTLED: &str =
    "(select true from mesh.inbox i where (i.event_id, i.subscriber) = (t.event_id, t.subscriber)) is null";

const PLAIN: Table = Table {
    name: "",
    texts: "null",
    bytes: "''",
    kind: Kind::Readable,
    flow: "null",
    about: "null",
    state: "null",
    is_open: "false",
    filter: "true",
    blank: None,
    leads_to: None,
};

const EVENT: Table = Table {
    bytes: "payload",
    flow: r#"substring(headers from '"ce-correlationid", ?"([^"]+)"')"#,
    about: "event_id",
    is_open: "true",
    ..PLAIN
};

/// In the order in which an event passes through them, so that one that moves during a search is not missed.
pub(super) const TABLES: &[Table] = &[
    Table {
        name: "scheduled",
        texts: "partition_key, array_to_string(headers, chr(1))",
        bytes: r"(select string_agg(payload, '\x00') from unnest(payloads) as payload)",
        flow: "flow_id",
        about: "event_ids[1]",
        ..EVENT
    },
    Table { name: "outbox", texts: "partition_key, headers, last_error", ..EVENT },
    Table { name: "outbox_dead", texts: "partition_key, headers, error", ..EVENT },
    Table { name: "outbox_sent", texts: "partition_key, headers", is_open: "false", ..EVENT },
    Table { name: "delivery_attempt", texts: "history", about: "event_id", is_open: IS_UNSETTLED, ..PLAIN },
    Table {
        name: "dead_letter",
        texts: "partition_key, subject, headers, detail, history, discard_reason",
        flow: "correlation_id",
        is_open: "state <> 'discarded'",
        ..EVENT
    },
    // The dead letter of a held event says whether it is open.
    Table { name: "held_event", texts: "partition_key", bytes: "payload", about: "event_id", ..PLAIN },
    Table { name: "call", texts: "result, rejection, last_error", about: "event_id", is_open: IS_UNSETTLED, ..PLAIN },
    // A state that 0.6.0 or an earlier release has written names no flow. The record of its last step does while it is kept, by the
    // id that `erasure::step_id` spells.
    Table {
        name: "saga_step",
        kind: Kind::LastStep,
        about: "'step ' || event_id || ' ' || key",
        state: "saga || ' ' || key",
        is_open: "exists (select from mesh.saga_state e where (e.saga, e.key) = (t.saga, t.key) and e.quiet_from is null)",
        filter: "not mesh.is_hyphenated_uuid(key) and exists (
                     select from mesh.saga_state e
                     where (e.saga, e.key) = (t.saga, t.key) and e.flow_id is null and e.steps <= t.steps + 1)",
        leads_to: Some(("saga_state", "(e.saga, e.key) = (t.saga, t.key)")),
        ..PLAIN
    },
    Table {
        name: "saga_state",
        texts: "key, state",
        kind: Kind::SagaState,
        flow: "flow_id",
        state: "saga || ' ' || key",
        is_open: "quiet_from is null",
        ..PLAIN
    },
    Table { name: "saga_step", texts: "key, state", about: "event_id", ..PLAIN },
    // A request's key stays unless it holds the value. Otherwise a client's retry would do the work again. Replies come before the
    // requests through which some of them are found.
    Table { name: "idempotency", texts: "key", ..PLAIN },
    Table {
        name: "idempotency",
        texts: "headers",
        bytes: "body",
        about: REQUEST,
        filter: "(headers, body) <> ('[]', '')",
        blank: Some("status = 410, headers = '[]', body = ''"),
        ..PLAIN
    },
    Table {
        name: "idempotency",
        kind: Kind::EncryptedReply,
        about: REQUEST,
        filter: "encrypted_reply is not null",
        blank: Some("encrypted_reply = null"),
        ..PLAIN
    },
    Table { name: "request", texts: "request", about: "coalesce(flow_id, event_id)", ..PLAIN },
    Table { name: "flow", texts: "context", about: "flow_id", ..PLAIN },
    Table { name: "found_rows", texts: "tables", about: "event_id", ..PLAIN },
    // As `erasure::key_id` spells it. A flow's id does not select a key, since other flows may go on with its sequence.
    Table { name: "key_version", texts: "partition_key", about: "'key ' || partition_key", ..PLAIN },
    Table {
        name: "operation",
        texts: "reason, stop_reason, last_signature",
        blank: Some("reason = '', stop_reason = null, last_signature = null"),
        ..PLAIN
    },
    Table {
        name: "operation_item",
        texts: "detail, error",
        about: "event_id",
        filter: "coalesce(detail, error) is not null",
        blank: Some("detail = null, error = null"),
        ..PLAIN
    },
];
