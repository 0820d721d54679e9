//! The declarations of every service in a mesh, current and earlier.

use client::broker::Broker;
use client::declarations::{Installed, Record, in_force, store};
use project::contracts::files::ContractFiles;
use project::nats::AssetKind;

use super::harm::{self, Harm};
use super::service::{Service, Services, Version};

/// The services, as the stream of declarations has them.
#[derive(Debug)]
pub struct Registry {
    /// Each owner's record and contracts, the latest first.
    owners: Vec<(Record, Vec<ContractFiles>)>,
    pub(super) current: Services,
    /// Every declaration that is stored, the oldest first, without its schemas.
    pub(super) versions: Vec<Version>,
}

impl Registry {
    /// Reads the contracts that these records refer to. Contracts that are damaged leave their services unchecked, so that one
    /// owner cannot block all others, nor its own repair.
    pub async fn read(broker: &Broker, installed: &Installed) -> anyhow::Result<Self> {
        let mut owners = Vec::new();
        let mut versions = Vec::new();
        for record in &installed.0 {
            let earlier = record.history.earlier.iter().rev();
            let earlier = earlier.map(|it| (&it.contracts, it.applied_at, Some(it.replaced_at)));
            let latest = record.contracts.iter().map(|parts| (parts, record.history.applied_at, None));
            let mut current = Vec::new();
            for (parts, applied_at, replaced_at) in earlier.chain(latest) {
                let contracts = store::unpack(broker, &record.owner, parts).await?.unwrap_or_default();
                let Ok(services) = Service::all(&contracts) else { continue };
                for mut service in services {
                    service.schemas.clear();
                    versions.push(Version { service, applied_at, replaced_at });
                }
                if replaced_at.is_none() {
                    current = contracts;
                }
            }
            owners.push((record.clone(), current));
        }
        versions.sort_by_key(|version| version.applied_at);
        Ok(Self { current: services(&owners)?, owners, versions })
    }

    /// The services once this record is stored. Without contracts, its owner keeps the installed ones.
    pub(super) fn with(&self, record: &Record, contracts: &[ContractFiles]) -> anyhow::Result<Services> {
        let contracts = if contracts.is_empty() { self.contracts_of(&record.owner) } else { contracts };
        let mut owners = vec![(record.clone(), contracts.to_vec())];
        owners.extend(self.owners.iter().filter(|(other, _)| other.owner != record.owner).cloned());
        services(&owners)
    }

    /// The contracts that an owner has installed.
    pub fn contracts_of(&self, owner: &str) -> &[ContractFiles] {
        self.owners.iter().find(|(record, _)| record.owner == owner).map_or(&[], |(_, contracts)| contracts)
    }

    /// The subscribers that their publishers do not serve today.
    pub fn harms(&self) -> Vec<Harm> {
        self.harms_among(&self.current)
    }

    pub(super) fn harms_among(&self, services: &Services) -> Vec<Harm> {
        services.values().flat_map(|reader| harm::of(reader, services, &self.versions)).collect()
    }

    /// The services whose fields cannot be checked.
    pub fn unchecked(&self) -> Vec<String> {
        unchecked(&self.current).collect()
    }
}

pub(super) fn unchecked(services: &Services) -> impl Iterator<Item = String> {
    services.values().filter(|service| !service.has_fields).map(|service| service.name.clone())
}

fn services(owners: &[(Record, Vec<ContractFiles>)]) -> anyhow::Result<Services> {
    let mut services = Services::new();
    for service in Service::all(&in_force(owners)?)? {
        services.insert(service.name.clone(), service);
    }
    for (record, _) in owners {
        for (name, config) in record.nats.consumers.iter().filter(|(name, _)| record.claims(AssetKind::Consumer, name))
        {
            services.entry(name.clone()).or_insert_with(|| Service::of_consumer(name, config));
        }
    }
    Ok(services)
}
