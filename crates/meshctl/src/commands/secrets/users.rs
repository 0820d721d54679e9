//! Derives the NATS users that a project adds to a mesh.

use cli_base::outcome::Failure;
use client::declarations::store;
use client::heartbeat;
use contracts::catalogue::ServiceEntry;
use project::Project;
use project::nats::{Declaration, Permissions, User};
use project::permissions::{self, OPERATOR};
use serde::{Deserialize, Serialize};

/// A user that the servers admit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Admitted {
    pub(super) name: String,
    pub(super) project: String,
    /// The namespace of the user's Secret.
    pub(super) namespace: String,
    pub(super) permissions: Permissions,
}

/// The users of `nats/users.json`, the operator and the observer.
pub(super) fn of_platform(project: &Project, namespace: &str) -> anyhow::Result<Vec<Admitted>> {
    let declaration = project.declaration()?;
    let mut users = declaration.users.clone();
    let observer = permissions::observer(declaration.stream_name());
    if users.iter().all(|user| user.name != observer.name) {
        users.push(observer);
    }
    Ok(with_deploy_users(users, project, &declaration, namespace))
}

/// The users of a team's services. Their permissions are derived here: the team's `users.json` could grant anything.
pub(super) fn of_team(project: &Project, namespace: &str) -> anyhow::Result<Vec<Admitted>> {
    let (declaration, catalogue) = (project.declaration()?, project.catalogue()?);
    let entry = |name: &String| {
        let found = catalogue.services.iter().find(|entry| entry.service == *name).cloned();
        found.ok_or_else(|| {
            Failure::usage(format!("{name} is not in the catalogue of {}: run `meshctl sync`", project.name))
        })
    };
    let entries: Vec<ServiceEntry> =
        project.services.iter().map(|service| entry(&service.name)).collect::<Result<_, _>>()?;
    let buckets: Vec<String> = declaration.buckets.keys().cloned().collect();
    let mut users = permissions::users(&entries, declaration.stream_name(), &buckets).users;
    users.retain(|user| user.name != OPERATOR);
    Ok(with_deploy_users(users, project, &declaration, namespace))
}

fn with_deploy_users(users: Vec<User>, project: &Project, declaration: &Declaration, namespace: &str) -> Vec<Admitted> {
    let deploying = project.services.iter().map(|service| deploy_user(&service.name, project, declaration, namespace));
    let admitted = |User { name, permissions, .. }| Admitted {
        name,
        project: project.name.clone(),
        namespace: namespace.to_owned(),
        permissions,
    };
    users.into_iter().chain(deploying).map(admitted).collect()
}

/// The user for `streams apply --for-service`, which may manage only this service's consumer, buckets and declarations.
fn deploy_user(service: &str, project: &Project, declaration: &Declaration, namespace: &str) -> User {
    let stream = declaration.stream_name();
    let mut requests = vec![
        "INFO".to_owned(),
        format!("STREAM.INFO.{stream}"),
        format!("STREAM.INFO.{}", store::STREAM),
        format!("STREAM.MSG.GET.{}", store::STREAM),
        format!("CONSUMER.LIST.{stream}"),
        format!("CONSUMER.CREATE.{stream}.{service}"),
    ];
    let is_own = |bucket: &&String| permissions::bucket_owner(bucket, project.service_names()) == Some(service);
    for bucket in declaration.buckets.keys().filter(is_own) {
        requests.extend(["INFO", "CREATE", "UPDATE"].map(|operation| format!("STREAM.{operation}.KV_{bucket}")));
    }
    let mut publish: Vec<String> = requests.iter().map(|request| format!("$JS.API.{request}")).collect();
    // This is the owner name that the chart `service` uses.
    publish.push(store::subject(&format!("helm/{namespace}/service/{service}"), ">"));
    let name = permissions::deploy_user(service);
    // The heartbeats show whether another service's old replicas still need what a deployment removes.
    let subscribe = vec![format!("{}.>", permissions::inbox_prefix(&name)), heartbeat::SUBJECTS.to_owned()];
    permissions::user(&name, publish, subscribe)
}
