//! The observer: a web page, a JSON API and metrics that show every flow of a mesh and why it has not finished.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.
//!
//! It knows a mesh by the declarations installed there. It reads the stream into a PostgreSQL database of its own, listens
//! to heartbeats, and asks the services' control endpoints. States and causes come from the crate [`flows`], as those of
//! `meshctl flows` do. It also serves its flows and their events to `meshctl` over NATS, unmasked, because only the operator's
//! and its own user may ask, and both can read the stream.
//!
//! `meshctl observer` runs it: it implements [`MeshClient`] and starts a [`Server`].
//!
//! # How current it is
//!
//! - New events are stored after 50 ms, and under heavy load after up to 750 ms, so that most flows are written only once.
//! - Once a flow has waited for a second, the observer asks the services why. It asks again after a tenth of the wait, between
//!   1 and 30 seconds, and about at most 400 flows a second. A flow that has rested for an hour is asked about every five
//!   minutes, so lists may show an old cause for that long. A flow's own page always asks.
//! - A flow that nothing can move becomes stuck within seconds, without a deadline. The observer first reads on to the end of
//!   the stream, in case the flow has had another event.
//! - A service without heartbeats is down only if it also answers and acknowledges nothing.
//! - Dead letters are listed every 3 seconds. An ended flow keeps its state, and gets the cause `dead_letter`.
//! - After every lost connection, and each second while the stream is idle, the observer checks the message that it read last.
//!   If that is gone or different without having expired, the stream was restored or recreated, and the observer rebuilds.
//! - When the declarations change, or a new build derives flows differently, all flows are derived again in the background.
//!
//! # Limits
//!
//! - From 1,000 messages on, a flow lists about 100 anomalies of each kind, and only its own key is checked for numbering and
//!   repeated ends. If it has no parts, its cause is looked for among the first 1,000 events, the latest 200 and the first of
//!   each type. If that leaves events out, only a deadline makes it stuck. Its count still covers all events.
//! - The parts of such a flow are matched on its latest 20,000 messages. Its row in lists and metrics follows new events after
//!   a quarter of a second for each 1,000 events.
//! - Ended flows are marked by the newest 2,000 dead and 2,000 parked deliveries of each running service.
//! - A service lists 200 dead letters at a time. "Redrive all" reads on, and takes the newest 10,000 of its group. For a service
//!   without a database, it takes 1,000, and the overview counts at most 200.
//! - A list that is filtered by time, context or starter counts up to 100,000 flows.
//! - Outside its field, a personal value is masked only within its flow and those linked to it, in the places and spellings
//!   that a capture replaces. A value of 4 to 7 bytes is also masked as a whole word or number, and a shorter one as a whole
//!   string. A UUID that a flow starts from is the flow's id, and is not masked. Captures have pseudonyms for both roles.
//! - To mask a flow's page or its dead letters for a viewer, the observer reads all the flow's bodies. A list masks keys by the
//!   first 1,000.
//! - The pages are tested in Chromium only.
//!
//! # Changing the pages
//!
//! A page that extends `layout.html` is live without doing anything: the script fetches it again, and says "Live" only while
//! that succeeds. One whose block `refresh` is `never`, and any answer to a form, says "Snapshot".
//!
//! The templates, style sheet and script in `web/` are built into the program. A debug build reads them from
//! `OBSERVER_WEB_DIR` instead, at every request. `cargo xtask scripts` lints them. The browser tests in `browser/` install
//! Chromium, Node.js and nginx if need be. `cargo test --workspace --test system_dev browser` runs them on the shop, `--test scaffold`
//! on a new project, `--test system_observer repair` those of acts, and `--test incident` those of an incident behind nginx.
//! If `OBSERVER_SCREENSHOTS` is the absolute path of a folder, they save the pages there in two widths and both themes.

// The layers, top to bottom: each uses only those below it.
mod server;

mod http;
mod pages;

mod query;
mod sync;

mod waits;

mod state;

mod heartbeats;
mod metrics;
mod previews;
mod remembered;
mod store;

mod access;
mod client;
mod clock;
mod config;
mod error;
mod prefix;
pub mod view;

pub use access::{Access, Caller, Role};
pub use client::{ControlError, Declarations, MeshClient, Schemas};
pub use config::{AccessConfig, Config};
pub use error::Error;
pub use prefix::PathPrefix;
pub use query::{DeadFilter, FlowFilter, Paging};
pub use server::Server;
pub use state::Observer;
