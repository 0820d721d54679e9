//! The declarations installed in a mesh, and the owner of each stream, bucket and consumer. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use envelope::Timestamp;
use project::contracts::files::ContractFiles;
use project::nats::{AssetKind, Config, Declaration};
use serde::{Deserialize, Serialize};

use super::history::{Earlier, History, KEPT, Override, Parts};

/// The declarations that one owner last applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Record {
    /// A project, or a Helm release.
    pub owner: String,
    /// Its streams, buckets, consumers and users.
    pub nats: Declaration,
    /// The streams, buckets and consumers in `nats` that it owns, named by [`asset`].
    pub owns: BTreeSet<String>,
    /// Where its contracts are, if it has installed any.
    pub contracts: Option<Parts>,
    /// Its earlier contracts, and its overrides.
    #[serde(default)]
    pub history: History,
}

/// The records of all owners, the latest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Installed(pub Vec<Record>);

/// The name of a stream, bucket or consumer, prefixed with its kind.
pub fn asset(kind: AssetKind, name: &str) -> String {
    format!("{kind} {name}")
}

/// Selects one declaration of each service from the owners' contracts, which are given with the latest first. The latest wins,
/// except that a project's own installation wins over a copy that another project has applied together with its own.
pub fn in_force(owners: &[(Record, Vec<ContractFiles>)]) -> anyhow::Result<Vec<ContractFiles>> {
    let installed = owners.iter().flat_map(|(record, all)| all.iter().map(move |files| (record, files, all.len())));
    let is_original =
        |name: &str| installed.clone().any(|(record, files, _)| record.owner == name && files.name == name);
    let mut all = Vec::<ContractFiles>::new();
    let mut seen = BTreeSet::new();
    for (record, files, count) in installed.clone() {
        let services = files.services()?;
        let is_copy = files.name != record.owner && count > 1 && is_original(&files.name);
        let is_replaced =
            if services.is_empty() { all.iter().any(|it| it.name == files.name) } else { services.is_subset(&seen) };
        if !is_copy && !is_replaced {
            all.push(files.without(&seen)?);
            seen.extend(services);
        }
    }
    all.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(all)
}

impl Record {
    /// Whether it claims an asset. A later record may have taken it over.
    pub fn claims(&self, kind: AssetKind, name: &str) -> bool {
        self.owns.contains(&asset(kind, name))
    }

    /// The service whose release of the chart `service` applied it, or whose deploy user did without Helm.
    pub fn released_service(&self) -> Option<&str> {
        match self.owner.strip_prefix("helm/") {
            Some(release) => Some(release.split_once("/service/")?.1),
            None => self.owner.strip_prefix("service/"),
        }
    }

    /// The owner of a service's declarations when its deploy user applies them, and no Helm release does.
    pub fn owner_without_helm(service: &str) -> String {
        format!("service/{service}")
    }

    /// Continues the history of the record that this one replaces.
    pub fn succeed(&mut self, before: Option<&Self>, overrides: Vec<Override>, now: Timestamp) {
        let mut history = before.map(|record| record.history.clone()).unwrap_or_default();
        let replaced = before.and_then(|record| record.contracts.clone());
        if replaced != self.contracts {
            let applied_at = history.applied_at.replace(now);
            let replaced = replaced.map(|contracts| Earlier { contracts, applied_at, replaced_at: now });
            history.earlier = replaced.into_iter().chain(history.earlier).take(KEPT).collect();
        }
        history.overrides = overrides.into_iter().chain(history.overrides).take(KEPT).collect();
        self.history = history;
    }

    /// Its current and earlier contracts.
    pub(super) fn all_parts(&self) -> impl Iterator<Item = &Parts> {
        self.contracts.iter().chain(self.history.earlier.iter().map(|earlier| &earlier.contracts))
    }

    /// Whether a Helm release applied it. The charts name their owners `helm/<namespace>/…`.
    pub fn is_of_helm(&self) -> bool {
        self.owner.starts_with("helm/")
    }
}

impl Installed {
    /// Whether no owner has installed declarations.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The record of this owner, if it has installed declarations.
    pub fn record(&self, owner: &str) -> Option<&Record> {
        self.0.iter().find(|record| record.owner == owner)
    }

    /// The owner of an asset. The latest claim wins, so a takeover need not rewrite the previous owner's record.
    pub fn owner_of(&self, kind: AssetKind, name: &str) -> Option<&Record> {
        self.0.iter().find(|record| record.claims(kind, name))
    }

    /// Drops the claims that later records have taken over, so that storing the record again does not take them back.
    pub fn without_lost_claims(&self, mut record: Record) -> Record {
        for later in self.0.iter().take_while(|other| other.owner != record.owner) {
            record.owns.retain(|asset| !later.owns.contains(asset));
        }
        record
    }

    /// The owners, sorted.
    pub fn owners(&self) -> Vec<&str> {
        let owners: BTreeSet<&str> = self.0.iter().map(|record| record.owner.as_str()).collect();
        owners.into_iter().collect()
    }

    /// Every asset as its owner declares it, and the streams that have no owner. `None` when nothing is installed.
    pub(crate) fn joined(&self) -> Option<(Declaration, BTreeSet<String>)> {
        let latest = self.0.first()?;
        let stream = latest.nats.stream_name();
        let platform = self.owner_of(AssetKind::Stream, stream);
        let mut declaration = Declaration {
            stream: platform.unwrap_or(latest).nats.stream.clone(),
            side_streams: self.owned(AssetKind::Stream, |nats| &nats.side_streams),
            consumers: self.owned(AssetKind::Consumer, |nats| &nats.consumers),
            buckets: self.owned(AssetKind::Bucket, |nats| &nats.buckets),
            users: Vec::new(),
        };
        for user in platform.into_iter().chain(&self.0).flat_map(|record| &record.nats.users) {
            if declaration.users.iter().all(|known| known.name != user.name) {
                declaration.users.push(user.clone());
            }
        }
        let defaults = if platform.is_none() { [stream.to_owned()].into() } else { Default::default() };
        Some((declaration, defaults))
    }

    fn owned(&self, kind: AssetKind, of: fn(&Declaration) -> &BTreeMap<String, Config>) -> BTreeMap<String, Config> {
        let names = self.0.iter().flat_map(|record| of(&record.nats).keys());
        names.filter_map(|name| Some((name.clone(), of(&self.owner_of(kind, name)?.nats).get(name)?.clone()))).collect()
    }
}
