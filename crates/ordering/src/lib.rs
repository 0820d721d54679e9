//! Keeps order per key across the replicas of a service, with one durable consumer. This crate only decides: it does no I/O and
//! reads no clock, so `tests/simulation` can run it through thousands of schedules a second.
//!
//! This crate is a part of the runtime, and has no stable interface of its own.
//!
//! All replicas receive every delivery, and each keeps those of the buckets that it owns. Order rests on one rule: a replica
//! starts an event only after each earlier event of its key has passed through its own lane, or is known to be settled.
//!
//! | part | job |
//! |---|---|
//! | `sequencer` | puts deliveries back in the order of their numbers, and notices a lost one or a rewind |
//! | `progress` | knows how far each bucket's events are settled or in the lanes |
//! | [`catch_up`] | reads the missing events from the stream, after a takeover or a lost delivery |
//! | `group` | divides the buckets among the replicas |
//! | [`Share`] | joins these four for one replica |
//! | [`Lanes`] | runs one key's events one after the other, and lets tenants take turns |
//! | [`Crowding`] | picks the backlogs to park when they fill the acknowledgement window |
//! | [`recovery`] | orders the work that is redone after a database has lost commits; `tests/recovery` simulates it |
//!
//! Ownership only saves work, and needs no lease. Two replicas that both believe that they own a bucket try its events in the
//! same order, and the inbox claim lets one of them commit each. Both may make an outside call, under the same idempotency key.
//!
//! # When replicas come and go
//!
//! Every key belongs to one of 64 buckets, and every bucket to one replica. Replicas announce themselves twice a second, on
//! `mesh.replicas.<service>`.
//!
//! | a replica | its buckets |
//! |---|---|
//! | starts | come to it after a second, each once its running handlers have ended |
//! | gets SIGTERM, or loses its database | go to the others, each once its running handlers have ended |
//! | has a database, and a subscriber's probe fails for three seconds | go to the others, until the probe succeeds |
//! | dies, is paused, or loses NATS | go to the others after about three and a half seconds |
//!
//! A failing event moves with its attempts, and is retried at once. A replica that starts while no other has a pull request
//! open waits only 100 ms for their answers; if none comes, the unsettled events count one attempt. Deliveries can overtake
//! each other on a cluster, so an early one waits up to half a second for those before it.
//!
//! # Limits
//!
//! - After all replicas have died, or the database has restarted, catching up begins at the service's oldest unacknowledged
//!   event. Each later event costs a round trip to NATS and one to the inbox.
//! - A replica sees a rewind in the numbers of the deliveries, which begin again. It would miss a rewind only if it lost, or
//!   got late, every delivery up to the very number that it expects next.

mod buckets;
pub mod catch_up;
mod crowding;
mod group;
mod lanes;
mod message;
mod progress;
pub mod recovery;
mod role;
mod sequencer;
mod share;
mod turns;

pub use buckets::BUCKETS;
pub use crowding::Crowding;
pub use group::Announcement;
pub use lanes::Lanes;
pub use message::{Message, Position, Tenant};
pub use role::Health;
pub use sequencer::{ConsumerPosition, Delivery, OVERTAKEN_FOR};
pub use share::{Request, Share, Update};
