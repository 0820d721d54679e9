//! Compares the rows that different interleavings leave, with no SQL from the user.
//!
//! [`tables`] reads them, [`values`] and [`times`] remove what differs between any two runs, and [`rising`] finds the numbers that
//! only count. The sandbox's comparer says which rows are unequal, and [`compare`] pairs those by the keys in their [`Layout`].

mod compare;
mod rising;
mod tables;
mod times;
mod values;

use std::collections::BTreeSet;

use cli_base::outcome::Failure;
use sandbox::rows::is_within;

use crate::database::Layout;
use crate::settings::FILE;
pub(crate) use compare::{Cells, Comparison, Difference, Place};
pub(crate) use rising::{Rising, classify};
pub(crate) use tables::{Table, Tables};
pub(crate) use times::date_of;
pub(crate) use values::Values;

/// The columns of one table, among names of the form `<service>/<table>.<column>`.
fn columns_of<'a>(table: &str, names: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
    let prefix = format!("{table}.");
    names.filter_map(|name| name.strip_prefix(&prefix)).map(str::to_owned).collect()
}

/// A column's name as SQL writes it.
pub(crate) fn quoted(column: &str) -> String {
    format!("\"{}\"", column.replace('"', "\"\""))
}

/// A table as a waiver names it.
fn table_name(service: &str, layout: &Layout) -> String {
    format!("{service}/{}", layout.plain_name())
}

/// Refuses an entry of a setting that names nothing, such as one that a renamed column has left behind.
pub(crate) fn refuse_unknown<'a>(
    setting: &str,
    mut names: impl Iterator<Item = &'a String>,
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
    let is_known = |name: &&String| tables.contains(name) || known.iter().any(|column| is_within(name, column));
    match names.find(|name| !is_known(name)) {
        Some(name) => Err(Failure::usage(format!(
            "{FILE}: `{setting}` names {name:?}, which is no SERVICE/TABLE or SERVICE/TABLE.COLUMN; the tables are {}",
            tables.join(", ")
        ))),
        None => Ok(()),
    }
}
