//! Splits a shared transaction into handler calls: one per delivery, or one per batch subscriber.

use std::collections::HashMap;
use std::sync::Arc;

use crate::delivery::Incoming;
use crate::delivery::Unit;
use crate::delivery::registry::{Prepared, PreparedBatch};
use crate::handler::kind::HandlerKind;
use crate::store::postgres::SqlInbox;

/// One call of a handler.
pub(crate) struct Part {
    /// The indexes of the units that the call handles.
    pub(crate) units: Vec<usize>,
    pub(crate) handler: Handler,
}

pub(crate) enum Handler {
    One(Box<dyn Prepared>),
    Many(Box<dyn PreparedBatch>),
}

/// Returns the calls for the claimed units. Undecodable units are left out, and so are delivered alone.
///
/// With a `recorder`, the handlers record the rows that they find. Each event that selects some then needs a call of its own.
pub(crate) fn parts(units: &[Unit], claimed: &[bool], recorder: Option<&SqlInbox>) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut batches: HashMap<&'static str, Vec<usize>> = HashMap::new();
    for (index, unit) in units.iter().enumerate().filter(|&(index, _)| claimed[index]) {
        let takes_batches = unit.subscriber.kind() == HandlerKind::Batch;
        if takes_batches && !recorder.is_some_and(|it| it.selects_recorded_rows(&unit.incoming)) {
            batches.entry(unit.subscriber.name()).or_default().push(index);
        } else if let Ok(prepared) = Arc::clone(&unit.subscriber).prepare(&unit.incoming, 1) {
            let prepared = match recorder {
                Some(inbox) => inbox.recording(prepared, unit.subscriber.name(), &unit.incoming),
                None => prepared,
            };
            parts.push(Part { units: vec![index], handler: Handler::One(prepared) });
        }
    }
    parts.extend(batches.into_values().filter_map(|batch| many(units, batch)));
    parts
}

fn many(units: &[Unit], mut batch: Vec<usize>) -> Option<Part> {
    let incoming: Vec<&Incoming> = batch.iter().map(|&index| &*units[index].incoming).collect();
    let subscriber = Arc::clone(&units[*batch.first()?].subscriber);
    let (prepared, readable) = subscriber.prepare_batch(&incoming)?;
    let mut readable = readable.into_iter();
    batch.retain(|_| readable.next() == Some(true));
    Some(Part { units: batch, handler: Handler::Many(prepared) })
}
