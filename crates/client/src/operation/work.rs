//! Tracks operations in several services, so that one failure does not hide the other results.

use std::time::Duration;

use cli_base::outcome::first_of;
use cli_base::output::Format;

use super::{Operation, Operations};
use crate::broker::Broker;

/// How long to poll an operation that makes no progress. Its service continues it either way.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The operations that were started, and the errors so far.
#[derive(Debug, Default)]
pub struct Work {
    operations: Vec<Operation>,
    failures: Vec<anyhow::Error>,
}

impl Work {
    /// Adds a started operation, or the error from starting it.
    pub fn add(&mut self, begun: anyhow::Result<Operation>) {
        match begun {
            Ok(operation) => self.operations.push(operation),
            Err(error) => self.failures.push(error),
        }
    }

    /// Whether no operation was attempted.
    pub fn is_nothing(&self) -> bool {
        self.operations.is_empty() && self.failures.is_empty()
    }

    /// Polls each operation until it ends, stalls, or its service stops replying.
    pub async fn follow(&mut self, broker: &Broker) {
        for operation in &mut self.operations {
            if let Err(error) = operation.follow(broker, STALL_TIMEOUT).await {
                self.failures.push(error);
            }
        }
    }

    /// Prints each operation, and returns whether all [succeeded](Operation::is_right).
    ///
    /// # Errors
    /// The first error. The others are printed on standard error.
    pub fn tell(self, format: Format) -> anyhow::Result<bool> {
        let Self { operations, failures } = self;
        let operations = Operations(operations);
        if failures.is_empty() || !operations.0.is_empty() {
            format.print(&operations)?;
        }
        ending(&operations, failures)
    }
}

fn ending(operations: &Operations, failures: Vec<anyhow::Error>) -> anyhow::Result<bool> {
    first_of(failures)?;
    Ok(operations.are_right())
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use serde_json::json;
    use uuid::Uuid;

    use super::*;

    fn finished(outcome: &str) -> anyhow::Result<Operation> {
        let operation = json!({
            "service": "payments", "operation_id": Uuid::from_u128(1), "action": "redrive", "state": "finished",
            "stop_reason": null, "reason": "mended", "requested_by": "kim", "requested_at": "2026-01-31T09:30:00Z",
            "total": 1, "outcomes": { (outcome): 1 }, "troubles": [],
        });
        Ok(serde_json::from_value(operation)?)
    }

    #[test]
    fn the_first_error_is_returned_and_other_operations_are_kept() {
        let end = |begun: Vec<anyhow::Result<Operation>>| {
            let mut work = Work::default();
            begun.into_iter().for_each(|begun| work.add(begun));
            let Work { operations, failures } = work;
            (operations.len(), ending(&Operations(operations), failures).map_err(|error| error.to_string()))
        };
        assert_eq!(end(Vec::new()), (0, Ok(true)));
        assert_eq!(end(vec![finished("redriven"), finished("redriven")]), (2, Ok(true)));
        assert_eq!(end(vec![finished("redriven"), finished("failed")]), (2, Ok(false)));
        let begun = vec![finished("redriven"), Err(anyhow!("orders refused")), Err(anyhow!("no answer"))];
        assert_eq!(end(begun), (1, Err("orders refused".to_owned())));
    }
}
