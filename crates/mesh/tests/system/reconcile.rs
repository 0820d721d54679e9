//! When the stream loses acknowledged events, reconcile republishes them from the outbox.

mod losses;
mod sites;
mod task;
mod told;
mod window;
