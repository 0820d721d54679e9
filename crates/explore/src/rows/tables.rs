//! Reads the rows of the services' own tables from snapshots, and remembers which of their columns do not count.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use sandbox::rows::{Comparer, Row};

use super::times::FROM_CLOCK;
use super::{Comparison, Layout, Values, columns_of, table_name};
use crate::database::Snapshot;
use crate::runner::Runner;

/// One of the own tables of a service.
#[derive(Clone)]
pub(crate) struct Table {
    /// The number of its service.
    pub(crate) service: usize,
    pub(crate) service_name: String,
    pub(crate) layout: Layout,
    /// `<service>/<table>`.
    pub(crate) name: String,
    pub(crate) waived_columns: BTreeSet<String>,
}

/// Columns by the name of their table.
type Columns = BTreeMap<String, BTreeSet<String>>;

#[derive(Default)]
pub(crate) struct Tables {
    /// The rows of each content of a table, by the table and the text of that content.
    rows: HashMap<(String, Rc<str>), Rc<[Row]>>,
    /// The columns that were seen to hold a time from the clock. Another interleaving may leave them null, or as they were.
    clocks: Columns,
    /// The columns that have turned out to be versions or random.
    pub(crate) ignored: Columns,
}

impl Table {
    /// The tables of all services, except those that the project has waived.
    pub(crate) fn all(runner: &Runner, waivers: &BTreeMap<String, String>) -> Vec<Self> {
        let mut tables = Vec::new();
        for (service, (service_name, database)) in runner.databases.iter().enumerate() {
            for layout in &database.layouts {
                let name = table_name(service_name, layout);
                let waived_columns = columns_of(&name, waivers.keys());
                let service_name = service_name.clone();
                tables.push(Self { service, service_name, layout: layout.clone(), name, waived_columns });
            }
        }
        tables.retain(|table| !waivers.contains_key(&table.name));
        tables
    }
}

impl Tables {
    pub(crate) async fn rows(
        &mut self,
        runner: &mut Runner,
        values: &Values,
        table: &Table,
        snapshot: &Snapshot,
    ) -> anyhow::Result<Rc<[Row]>> {
        let database = runner.database(&table.service_name)?;
        let key = (table.name.clone(), database.text_of(snapshot, &table.layout.name)?);
        if let Some(rows) = self.rows.get(&key) {
            return Ok(Rc::clone(rows));
        }
        let rows = database.parse(&table.layout.name, &key.1).await?;
        let rows: Rc<[Row]> = rows.iter().map(|row| values.row(row)).collect();
        let clocks = rows.iter().flatten().filter(|(_, value)| *value == FROM_CLOCK).map(|(path, _)| path.clone());
        self.clocks.entry(table.name.clone()).or_default().extend(clocks);
        self.rows.insert(key, Rc::clone(&rows));
        Ok(rows)
    }

    /// The comparison for rows that have been read by now.
    pub(crate) fn comparison<'t>(&self, table: &'t Table) -> Comparison<'t> {
        let learnt = [&self.clocks, &self.ignored].into_iter().filter_map(|columns| columns.get(&table.name)).flatten();
        let ignored = learnt.chain(&table.waived_columns).chain(&table.layout.times).cloned().collect();
        Comparison { layout: &table.layout, comparer: Comparer { ignored } }
    }

    /// Ignores the columns in which two runs of the same steps differ.
    pub(crate) fn learn_random(&mut self, table: &Table, one: &[Row], other: &[Row]) {
        let random = self.comparison(table).unstable(one, other);
        self.ignored.entry(table.name.clone()).or_default().extend(random);
    }
}
