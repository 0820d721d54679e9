//! `retire service`.

use std::collections::BTreeSet;

use cli_base::names::advice;
use cli_base::outcome::Failure;
use client::declarations::{Record, asset};
use client::{STREAM, services};
use project::nats::AssetKind;
use project::permissions::bucket_owner;
use protocol::nats::DeclaredSubscriber;
use sagamesh_contracts::Roles;
use serde_json::json;

use super::Report;
use super::deployed::{Deployed, Rewritten};

pub(super) struct Retirement {
    records: Vec<Rewritten>,
    /// Requests to the JetStream API. The consumers come last, so that an interrupted run still finds its services.
    deletions: Vec<String>,
}

impl Retirement {
    pub(super) async fn plan(mesh: &Deployed, names: BTreeSet<String>) -> anyhow::Result<(Self, Report)> {
        let known = known(mesh)?;
        if let Some(unknown) = names.difference(&known).next() {
            let advice = advice(unknown, known.iter().map(String::as_str));
            return Err(Failure::usage(format!("this mesh has no service {unknown:?}: {advice}")));
        }
        let buckets = buckets(mesh, &names, &known);
        let records = mesh.rewrite(|record, contracts| {
            undeclare(record, &names, &buckets);
            for files in contracts {
                *files = files.without(&names)?;
            }
            Ok(())
        })?;
        let owners = records.iter().map(|(record, _)| &record.owner);
        let mut steps: Vec<String> =
            owners.map(|owner| format!("remove it from the declarations of {owner}")).collect();
        let mut deletions = Vec::new();
        for bucket in &buckets {
            let info = match mesh.broker.stream_info(&format!("KV_{bucket}")).await {
                Err(error) if error.is_not_found() => continue,
                info => info.map_err(|error| error.during(format!("cannot read the bucket {bucket}")))?,
            };
            steps.push(format!("delete the bucket {bucket}, with {} entries", info.state.messages));
            deletions.push(format!("STREAM.DELETE.KV_{bucket}"));
        }
        for consumer in mesh.consumers.iter().filter(|consumer| names.contains(&consumer.name)) {
            steps.push(format!("delete the consumer {}, with {} unhandled events", consumer.name, consumer.backlog()));
            deletions.push(format!("CONSUMER.DELETE.{STREAM}.{}", consumer.name));
        }
        let obstacles = obstacles(mesh, &names).await?;
        let unchecked = mesh.unchecked().into_iter().filter(|name| !names.contains(name)).collect();
        let name = Vec::from_iter(names).join(", ");
        Ok((Self { records, deletions }, Report { name, retired: false, steps, obstacles, unchecked }))
    }

    pub(super) async fn run(self, mesh: &Deployed) -> anyhow::Result<()> {
        mesh.store(self.records).await?;
        for request in self.deletions {
            mesh.broker.api(&request, &json!({})).await.map_err(|error| error.during(request))?;
        }
        Ok(())
    }
}

/// The services that have a consumer or a declaration.
fn known(mesh: &Deployed) -> anyhow::Result<BTreeSet<String>> {
    let mut known: BTreeSet<String> = mesh.consumers.iter().map(|consumer| consumer.name.clone()).collect();
    known.extend(mesh.snapshot.installed.0.iter().flat_map(|record| record.nats.consumers.keys().cloned()));
    for files in &mesh.contracts {
        known.extend(files.services()?);
    }
    Ok(known)
}

/// The buckets that are declared together with these services' consumers, and the runtime's, which may no longer be declared.
fn buckets(mesh: &Deployed, names: &BTreeSet<String>, known: &BTreeSet<String>) -> BTreeSet<String> {
    let mut buckets = BTreeSet::new();
    for name in names {
        let owner = mesh.snapshot.installed.owner_of(AssetKind::Consumer, name);
        let declared = owner.into_iter().flat_map(|record| record.nats.buckets.keys().cloned());
        let candidates = declared.chain([format!("inbox_{name}"), format!("dead_{name}")]);
        buckets.extend(candidates.filter(|it| bucket_owner(it, known.iter().map(String::as_str)) == Some(name)));
    }
    buckets
}

fn undeclare(record: &mut Record, names: &BTreeSet<String>, buckets: &BTreeSet<String>) {
    record.nats.users.retain(|user| !names.contains(&user.name));
    for name in names {
        record.nats.consumers.remove(name);
        record.owns.remove(&asset(AssetKind::Consumer, name));
    }
    for bucket in buckets {
        record.nats.buckets.remove(bucket);
        record.owns.remove(&asset(AssetKind::Bucket, bucket));
    }
}

async fn obstacles(mesh: &Deployed, names: &BTreeSet<String>) -> anyhow::Result<BTreeSet<String>> {
    let depends = |service: &str, subscriber: &DeclaredSubscriber| {
        !names.contains(service) && names.contains(Roles::owner(&subscriber.event))
    };
    let mut obstacles = mesh.registry.dependants(&mesh.broker, depends).await?;
    if obstacles.is_empty() {
        let rest: anyhow::Result<Vec<_>> = mesh.contracts.iter().map(|files| files.without(names)).collect();
        obstacles = mesh.new_errors(&rest?)?;
    }
    let answering = services::discover(&mesh.broker, names.clone()).await?.answered.into_keys();
    // A program without the runtime shows only by its pulls.
    let silent = mesh.consumers.iter().filter(|consumer| !services::should_answer(&consumer.config["metadata"]));
    let pulling = silent.filter(|consumer| consumer.num_waiting > 0).map(|consumer| consumer.name.clone());
    let running = answering.chain(pulling).filter(|name| names.contains(name));
    obstacles.extend(running.map(|name| format!("{name} still runs: stop or uninstall it first")));
    Ok(obstacles)
}
