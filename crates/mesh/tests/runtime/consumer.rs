//! The consumer delivers every event once, in key order.

mod durable;
mod effects;
mod late;
mod order;
mod poison;
