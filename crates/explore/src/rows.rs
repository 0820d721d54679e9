//! Compares the rows that different orders leave, with no SQL from the user.
//!
//! [`values`] removes what differs between any two runs, [`layout`] knows each table's keys, and [`compare`] finds the differences.

mod compare;
mod layout;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use cli_base::outcome::Failure;

use crate::settings::FILE;
pub(crate) use compare::{Comparison, Difference};
pub(crate) use layout::Layout;
pub(crate) use values::{Row, Values};

/// The columns of a table that the project has waived.
pub(crate) fn waived_columns(waivers: &BTreeMap<String, String>, service: &str, layout: &Layout) -> BTreeSet<String> {
    let prefix = format!("{}.", table_name(service, layout));
    waivers.keys().filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned).collect()
}

/// A table as a waiver names it.
pub(crate) fn table_name(service: &str, layout: &Layout) -> String {
    format!("{service}/{}", layout.plain_name())
}

/// Refuses a waiver that names nothing, such as one that a renamed column has left behind.
pub(crate) fn refuse_unknown<'a>(
    waivers: &BTreeMap<String, String>,
    layouts_by_service: impl Iterator<Item = (&'a String, &'a Vec<Layout>)>,
) -> anyhow::Result<()> {
    let mut known = Vec::new();
    let mut tables = Vec::new();
    for (service, layouts) in layouts_by_service {
        for layout in layouts {
            let table = table_name(service, layout);
            known.extend(layout.columns.iter().map(|column| format!("{table}.{column}")));
            tables.push(table);
        }
    }
    let is_known = |name: &&String| tables.contains(name) || known.iter().any(|column| layout::is_within(name, column));
    match waivers.keys().find(|name| !is_known(name)) {
        Some(name) => Err(Failure::usage(format!(
            "{FILE}: `waive.rows` names {name:?}, which is no SERVICE/TABLE or SERVICE/TABLE.COLUMN; the tables are {}",
            tables.join(", ")
        ))),
        None => Ok(()),
    }
}
