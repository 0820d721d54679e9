//! The transactions of a rebuild.
//!
//! A rebuild leaves the inbox in place, so that redeliveries stay duplicates and recovery finds nothing missing. It claims an event
//! by writing the number of its run into the event's inbox row, in the handler's transaction. So it applies each event once, whatever
//! is killed and however often the stream holds the event.

pub(crate) mod apply;
pub(crate) mod fill;
pub(crate) mod model;
pub(crate) mod run;
