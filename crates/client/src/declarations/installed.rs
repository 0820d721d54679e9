//! The declarations installed in a mesh, and the owner of each stream, bucket and consumer. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use project::nats::{AssetKind, Config, Declaration};
use serde::{Deserialize, Serialize};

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
}

/// A reference to stored contracts, which are split over as many messages as needed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parts {
    /// SHA-256 of all parts together.
    pub(crate) digest: String,
    pub(crate) count: usize,
}

/// The records of all owners, the latest first.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Installed(pub Vec<Record>);

/// The name of a stream, bucket or consumer, prefixed with its kind.
pub fn asset(kind: AssetKind, name: &str) -> String {
    format!("{kind} {name}")
}

impl Record {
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
        let asset = asset(kind, name);
        self.0.iter().find(|record| record.owns.contains(&asset))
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
        let defaults = platform.is_none().then(|| stream.to_owned()).into_iter().collect();
        Some((declaration, defaults))
    }

    fn owned(&self, kind: AssetKind, of: fn(&Declaration) -> &BTreeMap<String, Config>) -> BTreeMap<String, Config> {
        let names = self.0.iter().flat_map(|record| of(&record.nats).keys());
        names.filter_map(|name| Some((name.clone(), of(&self.owner_of(kind, name)?.nats).get(name)?.clone()))).collect()
    }
}
