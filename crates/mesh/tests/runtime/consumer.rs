//! The consumer delivers every event once, in key order, through crashes and outages.

mod durable;
mod effects;
mod fatal;
mod faults;
mod gateway;
mod isolation;
mod late;
mod order;
mod pinned;
mod poison;
mod replicas;
mod restored;
mod shared;
mod slow;
mod stopping;
