//! The state of the mesh that a retirement is planned against, and the rewriting of its owners' records.

use std::collections::BTreeSet;

use client::broker::Broker;
use client::declarations::store::{self, Packed};
use client::declarations::{Declarations, Installed, Record};
use client::jetstream::ConsumerInfo;
use client::selection::Selection;
use client::{STREAM, consumers};
use deploy::gate::Registry;
use project::contracts::files::ContractFiles;
use project::permissions::OPERATOR;
use scaffold::graph::{Finding, check};

pub(super) struct Deployed {
    pub(super) broker: Broker,
    pub(super) snapshot: store::Snapshot,
    pub(super) registry: Registry,
    /// The contracts that are in force.
    pub(super) contracts: Vec<ContractFiles>,
    pub(super) consumers: Vec<ConsumerInfo>,
}

/// An owner's record and contracts after a retirement.
pub(super) type Rewritten = (Record, Vec<ContractFiles>);

impl Deployed {
    pub(super) async fn read(selection: &Selection) -> anyhow::Result<Self> {
        let broker = Broker::connect(&selection.resolve()?, OPERATOR).await?;
        let snapshot = store::snapshot(&broker).await?;
        let registry = Registry::read(&broker, &snapshot.installed).await?;
        let contracts = store::contracts(&broker, &snapshot.installed).await?;
        let mut consumers = consumers::infos(&broker, STREAM).await?;
        consumers.retain(|consumer| consumer.durable_name().is_some());
        Ok(Self { broker, snapshot, registry, contracts, consumers })
    }

    /// The consumers whose subscribers no record declares.
    pub(super) fn unchecked(&self) -> Vec<String> {
        let names = self.consumers.iter().map(|consumer| consumer.name.clone());
        names.filter(|name| !self.registry.knows_subscribers(name)).collect()
    }

    /// The errors in the graph that these contracts would add, such as a failure that nobody handles any more.
    pub(super) fn new_errors(&self, after: &[ContractFiles]) -> anyhow::Result<BTreeSet<String>> {
        let errors = |contracts| -> anyhow::Result<BTreeSet<String>> {
            let Declarations { catalogue, roles, .. } = Declarations::of(contracts)?;
            let errors = check::with_roles(&catalogue, &roles).into_iter().filter(Finding::is_error);
            Ok(errors.map(|finding| format!("it would leave the {finding}")).collect())
        };
        Ok(&errors(after)? - &errors(&self.contracts)?)
    }

    /// Applies `change` to every owner's record and contracts, and returns those that it changes.
    pub(super) fn rewrite(
        &self,
        change: impl Fn(&mut Record, &mut [ContractFiles]) -> anyhow::Result<()>,
    ) -> anyhow::Result<Vec<Rewritten>> {
        let installed = &self.snapshot.installed;
        let mut all = Vec::new();
        for before in &installed.0 {
            let stored = self.registry.contracts_of(&before.owner);
            let mut record = before.clone();
            let mut contracts = stored.to_vec();
            change(&mut record, &mut contracts)?;
            if record == *before && contracts == stored {
                continue;
            }
            // The record becomes the latest, and must not take back what other owners have taken over.
            for files in &mut contracts {
                for other in &self.contracts {
                    if other.path != files.path {
                        *files = files.without(&other.services()?)?;
                    }
                }
            }
            all.push((installed.without_lost_claims(record), contracts));
        }
        Ok(all)
    }

    /// Stores the records, unless somebody has deployed since the preview.
    pub(super) async fn store(&self, rewritten: Vec<Rewritten>) -> anyhow::Result<()> {
        let mut expected = self.snapshot.installed.clone();
        for (mut record, contracts) in rewritten {
            let before = self.snapshot.installed.record(&record.owner);
            let packed = Packed::new(&contracts)?;
            record.contracts = packed.as_ref().map(Packed::parts);
            record.succeed(before, Vec::new(), self.snapshot.at);
            anyhow::ensure!(
                store::write(&self.broker, &record, packed.as_ref(), &expected).await?,
                "somebody has deployed in the meantime: run the command again"
            );
            store::remove_unused(&self.broker, before, &record).await?;
            expected.0.retain(|other| other.owner != record.owner);
            expected = Installed([vec![record], expected.0].concat());
        }
        Ok(())
    }
}
