//! The consumer delivers every event once, in key order.

mod durable;
mod effects;
mod gaps;
mod key_order;
mod late;
mod ledger;
mod order;
mod poison;
mod rollouts;
