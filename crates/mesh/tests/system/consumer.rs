//! The consumer delivers every event once, in key order, through crashes and outages.

mod backlog;
mod cluster;
mod deferred;
mod differential;
mod fatal;
mod faults;
mod gateway;
mod isolation;
mod numbered;
mod order;
mod pinned;
mod poison;
mod replicas;
mod restored;
mod rewind;
mod shared;
mod slow;
mod stopping;
