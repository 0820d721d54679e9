//! Finds the tables through which rows from outside a flow can have reached a handler. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use super::usage::Usage;

/// The tables that one step of a service has used.
#[derive(Debug, Clone)]
pub(super) struct StepReads {
    /// Its subscriber or operation.
    pub(super) handler: String,
    pub(super) tables: BTreeMap<String, Usage>,
}

/// Where the rows of a table in the sandbox come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The capture has them as the flow found them.
    Captured,
    /// The capture has them as they were later.
    Newer,
    /// The flow inserts a row with its own key.
    Keyed,
    /// None of these.
    Unknown,
}

/// The tables on which `handler` depends, and whose rows the capture lacks. It depends on what it has read, and on what earlier
/// steps had read when they wrote that.
pub(super) fn uncaptured<'a>(
    steps: &'a [StepReads],
    handler: &str,
    origins: &BTreeMap<String, Origin>,
) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut inserted = BTreeSet::new();
    let mut sources_of: BTreeMap<&String, BTreeSet<&str>> = BTreeMap::new();
    for step in steps {
        let mut sources = BTreeSet::new();
        for (table, usage) in step.tables.iter().filter(|(_, usage)| usage.searches + usage.lookups > 0) {
            let is_lacking = match origins[table] {
                Origin::Captured => false,
                Origin::Newer => true,
                // The handler checks whether the flow's row exists yet.
                Origin::Keyed if usage.searches == 0 => false,
                Origin::Keyed | Origin::Unknown => !inserted.contains(table),
            };
            if is_lacking {
                sources.insert(table.as_str());
            }
            sources.extend(sources_of.get(table).into_iter().flatten().copied());
        }
        for (table, usage) in step.tables.iter().filter(|(_, usage)| usage.inserts + usage.changes > 0) {
            sources_of.entry(table).or_default().extend(sources.iter().copied());
            if usage.inserts > 0 {
                inserted.insert(table);
            }
        }
        if step.handler == handler {
            found.extend(sources);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: Usage = Usage { searches: 0, lookups: 0, inserts: 0, changes: 0 };
    const LOOKUP: Usage = Usage { lookups: 1, ..NONE };
    const INSERT: Usage = Usage { inserts: 1, ..NONE };

    /// The tables that the last step lacks.
    fn lacking(steps: &[&[(&str, Usage)]]) -> String {
        let origins = [
            ("orders", Origin::Keyed),
            ("price", Origin::Unknown),
            ("tax", Origin::Captured),
            ("stock", Origin::Newer),
        ];
        let origins = BTreeMap::from(origins.map(|(table, origin)| (table.to_owned(), origin)));
        let step = |(tables, number): (&&[(&str, Usage)], usize)| StepReads {
            handler: number.to_string(),
            tables: tables.iter().map(|(table, usage)| ((*table).to_owned(), *usage)).collect(),
        };
        let steps = Vec::from_iter(steps.iter().zip(1..).map(step));
        Vec::from_iter(uncaptured(&steps, &steps.len().to_string(), &origins)).join(" ")
    }

    #[test]
    fn a_handler_lacks_the_rows_that_neither_the_flow_nor_the_capture_has() {
        assert_eq!(
            lacking(&[&[("orders", LOOKUP), ("price", LOOKUP), ("tax", LOOKUP), ("stock", LOOKUP)]]),
            "price stock"
        );
        assert_eq!(lacking(&[&[("price", INSERT)], &[("price", LOOKUP)]]), "");
        // It counts the orders of other flows before it adds its own.
        assert_eq!(lacking(&[&[("orders", Usage { searches: 1, ..INSERT })]]), "orders");
    }

    #[test]
    fn what_an_earlier_step_lacks_matters_only_to_the_readers_of_its_rows() {
        let place = [("price", LOOKUP), ("orders", INSERT)];
        assert_eq!(lacking(&[&place, &[("orders", LOOKUP)]]), "price");
        assert_eq!(lacking(&[&place, &[("tax", LOOKUP)]]), "");
    }
}
