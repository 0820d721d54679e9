//! The evidence of a run, as plain rows.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Reaction, Stored};

/// The input of all checks.
#[derive(Debug, Clone, Default)]
pub struct Evidence {
    /// `orders` with the stage of `flow_state`.
    pub orders: BTreeMap<Uuid, OrderRow>,
    /// `event_store`, by account and version.
    pub ledger: Vec<LedgerEntry>,
    /// `payment`.
    pub payments: BTreeMap<Uuid, PaymentRow>,
    /// `stock`.
    pub stock: BTreeMap<String, StockRow>,
    /// `reservation`.
    pub reservations: BTreeMap<Uuid, ReservationRow>,
    /// The responses of the services' HTTP APIs.
    pub shown: Shown,
    /// The tables of the runtime, by service.
    pub mesh: BTreeMap<String, MeshTables>,
    /// The stream, in its order.
    pub stream: Vec<Stored>,
    /// The subscriptions that the catalogue declares.
    pub reactions: Vec<Reaction>,
    /// The mails that the mail server accepted, if the shop runs the notifications service.
    pub mails: Option<Vec<Mail>>,
}

/// One order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderRow {
    /// `pending`, `confirmed` or `cancelled`.
    pub status: String,
    /// Why it was cancelled.
    pub cancel_reason: Option<String>,
    /// Minor units.
    pub total: i64,
    /// `open`, `confirmed` or `cancelled`.
    pub stage: String,
}

/// One entry of an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerEntry {
    /// The owner of the account.
    pub customer_id: Uuid,
    /// The entry's position in the account, from 1.
    pub version: i64,
    /// `opened`, `deposited`, `charged` or `refunded`.
    pub kind: String,
    /// The order that the entry belongs to.
    pub order_id: Option<Uuid>,
    /// The debit that the entry refers to.
    pub payment_id: Option<Uuid>,
    /// Minor units, never negative.
    pub minor: i64,
}

/// The payment state of an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PaymentRow {
    /// `charged`, `declined`, `refunded` or `blocked`.
    pub state: String,
    /// Minor units that were charged.
    pub amount: Option<i64>,
}

/// The stock of one SKU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StockRow {
    /// Units in the warehouse.
    pub on_hand: i64,
    /// Units reserved for orders.
    pub reserved: i64,
}

/// The reservation state of an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReservationRow {
    /// `noted`, `paid`, `reserved`, `failed`, `released`, `cancelled` or `cancelled_paid`.
    pub state: String,
    /// Units per SKU.
    pub pieces: BTreeMap<String, i64>,
}

/// The state that the services report over HTTP.
#[derive(Debug, Clone, Default)]
pub struct Shown {
    /// Status and reason of each order.
    pub orders: BTreeMap<Uuid, (String, Option<String>)>,
    /// Balance of each account, in minor units.
    pub balances: BTreeMap<Uuid, i64>,
    /// On hand, reserved and available of each SKU.
    pub stock: BTreeMap<String, (i64, i64, i64)>,
}

/// The tables of the runtime in one database.
#[derive(Debug, Clone, Default)]
pub struct MeshTables {
    /// Ids in `outbox` and `outbox_dead`: committed and not in the stream.
    pub unsent: Vec<Uuid>,
    /// `outbox_sent`.
    pub sent: Vec<SentRow>,
    /// `inbox`: the event id and subscriber of each settled delivery.
    pub settled: Vec<(Uuid, String)>,
    /// `inbox`: the event id and subscriber of each delivery that is marked as dead-lettered.
    pub kept: Vec<(Uuid, String)>,
    /// `dead_letter`, with the event id.
    pub dead: Vec<(Uuid, DeadLetter)>,
    /// `dead_letter`: the event id, the subscriber, and the number of failed attempts.
    pub failures: Vec<(Uuid, String, i32)>,
    /// `delivery_attempt`: deliveries that failed and have not settled.
    pub unsettled: Vec<(Uuid, String)>,
    /// `key_version`.
    pub versions: BTreeMap<String, i64>,
}

/// One event that the broker has acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SentRow {
    /// The event id.
    pub event_id: Uuid,
    /// `<domain>.<event>.v<major>`.
    pub event_type: String,
    /// The partition key.
    pub key: String,
    /// The version of the key.
    pub key_version: i64,
    /// The bytes of the body.
    pub payload: Vec<u8>,
    /// The stream sequence from the broker's acknowledgement.
    pub stream_sequence: i64,
}

/// One mail.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Mail {
    /// `Message-ID`.
    pub message_id: String,
    /// The recipients.
    pub to: Vec<String>,
    /// Headers and text.
    pub content: String,
    /// Whether the mail server acknowledged the mail before the sender timed out.
    pub answered: bool,
}

/// A dead-lettered delivery.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeadLetter {
    /// The service that dead-lettered it.
    pub service: String,
    /// The subscriber within that service.
    pub subscriber: String,
    /// The reason code.
    pub reason: String,
}
