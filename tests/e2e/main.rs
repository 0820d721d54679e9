//! End-to-end tests of the shop's guarantees under each kind of fault, with the real leases and timeouts.
//!
//! They hold what needs real processes or the whole shop. What one service shows is tested in `crates/mesh/tests`.
//! The checker (`acceptance::checker`) verifies the state that a test leaves.

mod accounts;
mod bed;
mod bodies;
mod broker_outage;
mod clocks;
mod erasure;
mod hostile;
mod kills;
mod leaks;
mod links;
mod losses;
mod mail_letters;
mod mails;
mod metrics;
mod pauses;
mod redrive;
mod restore;
mod retention;
mod rollouts;
#[expect(dead_code, reason = "the quick tests sweep the other points")]
mod sweep;
mod upgrade;

use std::time::Duration;

use bed::{run, shop};

/// The minimum that services accept. A message whose delivery or acknowledgement was lost is redelivered after this time.
const ACK_WAIT: Duration = Duration::from_secs(10);
