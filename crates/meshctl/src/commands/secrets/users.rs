//! Derives the NATS users that a project adds to a mesh.

use cli_base::outcome::Failure;
use client::declarations::{Record, store};
use client::heartbeat;
use project::Project;
use project::nats::{Declaration, Permissions, User};
use project::permissions::{self, OPERATOR, READ_ONLY};
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::{Deserialize, Serialize};

/// A user that the servers admit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Admitted {
    pub(super) name: String,
    pub(super) project: String,
    /// The namespace of the user's Secret.
    pub(super) namespace: String,
    pub(super) permissions: Permissions,
    /// Whether it is the user of a sidecar, which needs a secret to sign its deliveries with.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) signs: bool,
}

/// The users of `nats/users.json`, the operator and the observer.
pub(super) fn of_platform(project: &Project, namespace: &str) -> anyhow::Result<Vec<Admitted>> {
    let declaration = project.declaration()?;
    let mut users = declaration.users.clone();
    let observer = permissions::observer(declaration.stream_name());
    if users.iter().all(|user| user.name != observer.name) {
        users.push(observer);
    }
    Ok(with_deploy_users(users, project, &declaration, namespace, false))
}

/// The users of a team's services, and its read-only user. Their permissions are derived here: the team's `users.json` could grant anything.
pub(super) fn of_team(project: &Project, namespace: &str, without_helm: bool) -> anyhow::Result<Vec<Admitted>> {
    let declaration = project.declaration()?;
    let catalogue = project.catalogue()?;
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
    users.push(read_only_user(project, &declaration));
    Ok(with_deploy_users(users, project, &declaration, namespace, without_helm))
}

fn with_deploy_users(
    users: Vec<User>,
    project: &Project,
    declaration: &Declaration,
    namespace: &str,
    without_helm: bool,
) -> Vec<Admitted> {
    let deploying = project.service_names().map(|service| {
        // This is the owner name that the chart `service` uses.
        let of_chart = format!("helm/{namespace}/service/{service}");
        let owner = if without_helm { Record::owner_without_helm(service) } else { of_chart };
        deploy_user(service, project, declaration, &owner)
    });
    let admitted = |mut user: User| {
        let service = project.service(&user.name).ok();
        // A first event or a first subscriber then needs no operator. A service without a database can only consume.
        if service.is_some_and(|service| service.database) {
            permissions::extend_to_every_role(&mut user, declaration.stream_name());
        }
        Admitted {
            name: user.name,
            project: project.name.clone(),
            namespace: namespace.to_owned(),
            permissions: user.permissions,
            signs: service.is_some_and(|service| service.subscribers.is_some()),
        }
    };
    users.into_iter().chain(deploying).map(admitted).collect()
}

/// The JetStream requests that read the installed declarations, and the configurations of the stream and its consumers.
fn reads(stream: &str) -> Vec<String> {
    vec![
        "INFO".to_owned(),
        format!("STREAM.INFO.{stream}"),
        format!("STREAM.INFO.{}", store::STREAM),
        format!("STREAM.MSG.GET.{}", store::STREAM),
        format!("CONSUMER.LIST.{stream}"),
    ]
}

/// The name of a project's read-only user. It is also part of a Secret's name.
pub(super) fn read_only_name(project: &str) -> String {
    format!("{}-{READ_ONLY}", project.to_lowercase()).trim_start_matches(['-', '_']).to_owned()
}

/// The user of a team's laptops and CI, for `contracts pull`, `check` and `streams plan`.
fn read_only_user(project: &Project, declaration: &Declaration) -> User {
    let mut requests = reads(declaration.stream_name());
    requests.extend(declaration.side_streams.keys().map(|stream| format!("STREAM.INFO.{stream}")));
    requests.extend(declaration.buckets.keys().map(|bucket| format!("STREAM.INFO.KV_{bucket}")));
    let publish = requests.iter().map(|request| format!("$JS.API.{request}")).collect();
    let name = read_only_name(&project.name);
    // NATS does not pass a service's heartbeats on to a third account. If the user could subscribe to them, `streams plan` would
    // take the silence to mean that no old replica runs.
    permissions::user(&name, publish, vec![format!("{}.>", permissions::inbox_prefix(&name))])
}

/// The user for `streams apply --for-service`, which may manage only this service's consumer, buckets and declarations.
fn deploy_user(service: &str, project: &Project, declaration: &Declaration, owner: &str) -> User {
    let stream = declaration.stream_name();
    let mut requests = reads(stream);
    requests.push(format!("CONSUMER.CREATE.{stream}.{service}"));
    let is_own = |bucket: &&String| permissions::bucket_owner(bucket, project.service_names()) == Some(service);
    for bucket in declaration.buckets.keys().filter(is_own) {
        requests.extend(["INFO", "CREATE", "UPDATE"].map(|operation| format!("STREAM.{operation}.KV_{bucket}")));
    }
    let mut publish: Vec<String> = requests.iter().map(|request| format!("$JS.API.{request}")).collect();
    publish.push(store::subject(owner, ">"));
    let name = permissions::deploy_user(service);
    // The heartbeats show whether another service's old replicas still need what a deployment removes.
    let subscribe = vec![format!("{}.>", permissions::inbox_prefix(&name)), heartbeat::SUBJECTS.to_owned()];
    permissions::user(&name, publish, subscribe)
}
