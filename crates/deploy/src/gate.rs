//! Decides whether a deployment would harm a subscriber.
//!
//! The gate compares the harms among the installed declarations with those after the change, and refuses only the new ones. So one
//! team's broken subscriber does not block the others. It knows a rollback by its content, because Argo CD and Flux roll back
//! with an ordinary upgrade, and `helm rollback` can select a revision that was refused. A plan for a pull request takes no rollback,
//! because the revert of a commit looks like one.

mod answer;
mod dependants;
mod harm;
mod old_replicas;
mod registry;
mod service;

use client::broker::Broker;
use client::declarations::Record;
use client::declarations::store::Snapshot;
use envelope::Timestamp;
use project::contracts::files::ContractFiles;
use time::Duration;

use crate::Live;
use crate::subscribers::unsafe_edits;
pub(crate) use answer::Answer;
use answer::{Decision, Introduced};
pub use harm::Harm;
use old_replicas::{Presence, Replicas};
pub use registry::Registry;
pub(crate) use service::HASH_DIGITS;
use service::{Service, Services};

/// How long after its replacement a declaration is accepted again.
const RECENT: Duration = Duration::days(14);

/// The declarations that an owner is about to store.
pub(crate) struct Deployment<'a> {
    pub(crate) record: &'a Record,
    pub(crate) contracts: &'a [ContractFiles],
    /// The hashes of `--override`.
    pub(crate) overrides: &'a [String],
    /// Whether a recent declaration passes, whatever it does to subscribers.
    pub(crate) takes_rollback: bool,
}

/// A deployment, with the mesh before and after it.
struct Change<'a> {
    deployment: Deployment<'a>,
    snapshot: &'a Snapshot,
    registry: Registry,
    after: Services,
}

/// Checks a deployment against a snapshot of the mesh's declarations.
pub(crate) async fn check(
    broker: &Broker,
    deployment: Deployment<'_>,
    snapshot: &Snapshot,
    live: &Live,
) -> anyhow::Result<Answer> {
    let registry = Registry::read(broker, &snapshot.installed).await?;
    let after = registry.with(deployment.record, deployment.contracts)?;
    let change = Change { deployment, snapshot, registry, after };
    let Change { registry, after, .. } = &change;

    let mut declared = registry.harms_among(after);
    declared.extend(after.values().flat_map(|reader| change.losses_of_deployed(reader)));
    let declared = introduced(declared, &registry.harms());
    let edits = unsafe_edits(&change.deployment.record.nats, live, &snapshot.installed).into_iter().map(Harm::from);
    let mut harms: Vec<Introduced> = declared.into_iter().chain(edits).map(|harm| change.decide(harm)).collect();
    for found in change.harms_to_old_replicas(broker).await? {
        if harms.iter().all(|known| known.harm != found.harm) {
            harms.push(found);
        }
    }
    let changed = after.keys().chain(registry.current.keys()).filter(|name| change.changes(name));
    let undeclared = live.consumers.keys().filter(|name| !after.contains_key(*name)).cloned();
    Ok(Answer {
        changed: changed.map(|name| (name.clone(), Service::hash_in(after, name))).collect(),
        harms,
        unchecked: registry::unchecked(after).chain(undeclared).collect(),
    })
}

fn introduced(mut after: Vec<Harm>, before: &[Harm]) -> Vec<Harm> {
    after.retain(|harm| !before.iter().any(|earlier| harm.is_covered_by(earlier)));
    after
}

impl Change<'_> {
    fn changes(&self, service: &str) -> bool {
        Service::hash_in(&self.after, service) != Service::hash_in(&self.registry.current, service)
    }

    /// A subscriber that this deployment adds has read no earlier schema.
    fn losses_of_deployed(&self, reader: &Service) -> Vec<Harm> {
        let deployed = self.registry.current.get(&reader.name);
        let mut harms = harm::of_change(reader, &self.registry.current, &self.after);
        harms.retain(|harm| deployed.is_some_and(|it| it.subscribers.contains_key(&harm.subscriber)));
        harms
    }

    /// Whether the service returns to a recent declaration, or its owner to recent contracts, which may lack the service.
    fn rolls_back(&self, service: &str) -> bool {
        let is_recent = |at: Timestamp| self.snapshot.at.as_offset() - at.as_offset() < RECENT;
        let hash = Service::hash_in(&self.after, service);
        let record = self.deployment.record;
        let mut of_owner = self.snapshot.installed.record(&record.owner).into_iter().flat_map(|it| &it.history.earlier);
        self.registry.versions.iter().any(|it| it.service.hash == hash && it.replaced_at.is_some_and(is_recent))
            || of_owner.any(|it| Some(&it.contracts) == record.contracts.as_ref() && is_recent(it.replaced_at))
    }

    fn decide(&self, harm: Harm) -> Introduced {
        let changed = Vec::from_iter(harm.parties().into_iter().filter(|name| self.changes(name)));
        let new = changed.iter().find(|name| !self.rolls_back(name));
        let by = new.or(changed.first()).copied().unwrap_or(&harm.service).to_owned();
        let hash = Service::hash_in(&self.after, &by);
        let decision = if harm.is_awaited() {
            Decision::Warning
        } else if new.is_none() && self.deployment.takes_rollback {
            Decision::Rollback
        } else if self.deployment.overrides.contains(&hash) {
            Decision::Overridden
        } else {
            Decision::Refused
        };
        let sequence = harm.safe_sequence(&by);
        Introduced { harm, by, hash, decision, sequence }
    }

    /// The harms to replicas that run an earlier declaration, the most certain first. A publisher's own old replicas do not
    /// count, because this very rollout replaces them.
    async fn harms_to_old_replicas(&self, broker: &Broker) -> anyhow::Result<Vec<Introduced>> {
        let Self { registry, after, snapshot, .. } = self;
        let mut possible = Vec::new();
        for version in registry.superseded(after) {
            let among = |publishers| harm::of(&version.service, publishers, &registry.versions);
            let harms = [among(after), harm::of_change(&version.service, &registry.current, after)].concat();
            let harms = introduced(harms, &among(&registry.current)).into_iter();
            possible.extend(harms.filter(|harm| harm.publisher() != harm.service).map(|harm| (version, harm)));
        }
        if possible.is_empty() {
            return Ok(Vec::new());
        }
        let replicas = Replicas::listen(broker).await?;
        let with_presence = |(version, harm)| (replicas.presence(version, registry, snapshot.at), harm);
        let mut found: Vec<(Presence, Harm)> = possible.into_iter().map(with_presence).collect();
        found.retain(|(presence, _)| *presence != Presence::Gone);
        found.sort_by_key(|(presence, _)| std::cmp::Reverse(*presence));
        Ok(found.into_iter().map(|(presence, harm)| self.decide_for_old_replicas(harm, presence)).collect())
    }

    fn decide_for_old_replicas(&self, harm: Harm, presence: Presence) -> Introduced {
        let service = &harm.service;
        let sequence = if presence == Presence::Running {
            format!("replicas of {service} still run an earlier declaration, so finish its rollout first")
        } else {
            format!(
                "only an earlier declaration of {service} does, and this key cannot see whether its replicas are gone. They \
                 count for an hour; a key that may subscribe to mesh.ops.* need not wait"
            )
        };
        let decided = self.decide(harm);
        let decision = if presence == Presence::Unknown { Decision::Warning } else { decided.decision };
        Introduced { decision, sequence: Some(sequence), ..decided }
    }
}
