//! Finds the few rows and values of a dump that some flows need, so that their file can do without it.
//!
//! Everything is decided by experiment: a row or a real value is left out if the flows still give their events, outcomes and
//! writes without it. The experiments run on one mesh, whose databases are rewound between them. A replay in a fresh sandbox
//! without any dump then proves the result.

mod bench;
mod halving;
mod pool;
mod rows;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use capture::{Flow, Header, Options, Pseudonyms, Sandbox, StandIns};

use crate::servers::Servers;
use crate::stepped::SteppedMesh;
use crate::writes::{Recorders, Written};
use bench::Bench;

/// The most rows that a file gets.
pub const ROWS_MAX: usize = 100;

/// The flows of a file, and how to run them.
pub struct Incident<'a> {
    /// Each has been reproduced, and has its writes under the plain names of the services.
    pub flows: Vec<Flow>,
    /// The file's header.
    pub header: &'a Header,
    /// The options of a run that follows the capture.
    pub options: &'a Options,
    /// The key of the stand-ins, and the fields that are personal.
    pub pseudonyms: Pseudonyms,
    /// The result of an earlier search, which is kept.
    pub needed_before: Needs,
}

/// The part of a dump that a result depends on.
#[derive(Debug, Clone, Default)]
pub struct Needs {
    /// Each row's service, its table and a digest of its key.
    pub rows: BTreeSet<String>,
    /// The real values.
    pub values: BTreeSet<String>,
}

/// Flows that need no dump.
pub struct Standalone {
    /// They have the results of a replay without the dump.
    pub flows: Vec<Flow>,
    /// The part of the dump that they have.
    pub needs: Needs,
    /// The number of rows in each table that has any, as `<service>/<table>`.
    pub tables: BTreeMap<String, usize>,
    /// Each real value that remains, with the columns that have it.
    pub real_values: BTreeMap<String, BTreeSet<String>>,
    /// The build of each service.
    pub builds: BTreeMap<String, String>,
}

/// A search that has ended without flows that stand alone. More thorough experiments may still find them.
#[derive(Debug)]
struct NotTheSame(String);

impl Incident<'_> {
    /// Makes the flows stand alone. They have just run on `mesh`, whose servers are `filled`. The servers `empty` have no dump.
    pub async fn stand_alone(
        &self,
        mesh: SteppedMesh,
        filled: &mut Servers,
        empty: &mut Servers,
    ) -> anyhow::Result<Standalone> {
        let used = store::used_tables(mesh, filled).await?;
        let mut bench = Bench::open(filled, &used, self).await?;
        let has_all_writes = |flow: &Flow| used.keys().all(|service| flow.writes().contains_key(service));
        anyhow::ensure!(self.flows.iter().all(has_all_writes), "a flow writes more rows than a file can expect");
        match self.search(&mut bench, empty).await {
            Err(error) if error.is::<NotTheSame>() => {
                // A service may have kept a row in its memory, and so have passed an experiment without it.
                bench.restart_for_each_experiment();
                self.search(&mut bench, empty).await
            }
            ended => ended,
        }
    }

    async fn search(&self, bench: &mut Bench<'_>, empty: &mut Servers) -> anyhow::Result<Standalone> {
        rows::find(bench, &self.flows, &self.needed_before.rows).await?;
        let stored = bench.store_rows(&self.flows).await?;
        let stand_ins = StandIns::new(self.pseudonyms.clone(), &stored.flows);
        let values = self.needed_values(bench, &stored.flows, &stand_ins).await?;
        let flows = replaced(&stored.flows, &stand_ins, &values).map_err(anyhow::Error::msg)?;

        bench.show("replaying without the dump");
        let mut mesh = empty.open().await?;
        let mut recorders = Recorders::start(empty, mesh.services()).await?;
        let mut proven = Vec::new();
        for flow in flows {
            let ran = recorders.run(&mut mesh, &flow, self.options).await;
            let (replayed, written) = ran.map_err(|error| NotTheSame(error.to_string()))?;
            if let Some(first) = bench::first_difference(&flow, self.header, (&replayed, &written), mesh.services()) {
                let [expected, found] = first.values();
                return Err(NotTheSame(format!("{first} is {found} in place of {expected}")).into());
            }
            proven.push(as_replayed(flow, replayed, written, &mesh));
        }
        let builds = mesh.services().iter().filter_map(|(name, it)| Some((name.clone(), it.as_ref()?.build.clone())));
        Ok(Standalone {
            flows: proven,
            real_values: stand_ins.remaining(&values),
            needs: Needs { rows: stored.rows, values },
            tables: stored.counts,
            builds: builds.collect(),
        })
    }

    async fn needed_values(
        &self,
        bench: &mut Bench<'_>,
        flows: &[Flow],
        stand_ins: &StandIns,
    ) -> anyhow::Result<BTreeSet<String>> {
        let (before, open): (Vec<&str>, Vec<&str>) =
            stand_ins.replaceable().partition(|it| self.needed_before.values.contains(*it));
        let kept = |needed: &[usize], from: usize| {
            let real = needed.iter().map(|index| open[*index]).chain(open[from..].iter().copied());
            BTreeSet::from_iter(real.chain(before.iter().copied()).map(str::to_owned))
        };
        let suffices = async |needed: &[usize], from: usize| {
            bench.show(format_args!("trying stand-ins for {} values", open.len()));
            match replaced(flows, stand_ins, &kept(needed, from)) {
                Ok(flows) => bench.gives_the_result(&flows).await,
                Err(_) => Ok(false),
            }
        };
        let needed = halving::needed(open.len(), usize::MAX, suffices).await?;
        Ok(kept(&needed, open.len()))
    }
}

fn replaced(flows: &[Flow], stand_ins: &StandIns, kept: &BTreeSet<String>) -> Result<Vec<Flow>, String> {
    flows.iter().map(|flow| stand_ins.apply(flow, kept)).collect()
}

/// Expects what the proof has given. A captured value that is not compared, such as a part of an error, may be a real one.
fn as_replayed(mut flow: Flow, replayed: capture::Replayed, mut written: Written, mesh: &SteppedMesh) -> Flow {
    let mut notes = flow.notes();
    for (service, expected) in flow.writes() {
        if let Some(writes) = written.get_mut(&service) {
            writes.tables.extend(expected.tables);
        }
    }
    flow.set_notes(&capture::Notes::default());
    let mut proven = replayed.into_expectation(&flow, mesh.services());
    notes.failures.clear();
    notes.reproduced.clear();
    notes.needed_rows.clear();
    notes.needed_values.clear();
    proven.set_notes(&notes);
    proven.set_writes(&written);
    proven
}

impl fmt::Display for NotTheSame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the rows of tables are not enough to give the dump's result: {}. ", self.0)?;
        f.write_str("It may depend on the dump's settings, locale or materialized views, or on rows that a service reads as it starts")
    }
}

impl std::error::Error for NotTheSame {}
