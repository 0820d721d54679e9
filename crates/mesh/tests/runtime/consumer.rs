//! From the stream to the handlers: every fact once, in the order of its key, whatever goes away meanwhile.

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
mod restored;
mod shared;
mod slow;
mod stopping;
