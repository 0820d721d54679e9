//! The command line of `streams`: the subcommand, and the owner that it runs as.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::Format;
use client::broker::{Broker, RequestError};
use client::declarations::{Installed, Record, Submission, store};
use client::target::Target;
use project::Project;
use project::contracts::files::ContractFiles;
use project::nats::Declaration;
use project::permissions::{self, OPERATOR};

use crate::gate::HASH_DIGITS;
use crate::install::{Gate, Request};
use crate::patience::WaitOptions;
use crate::{Folders, Verb, install};

/// The end of `streams --help`.
const DETAILS: &str = "\
Format: the files use the JetStream API's format, which nats/README.md describes.\n\n\
Sources: `streams`, `graph`, `contracts` and `nats` take their declarations from flags, else from the project, \
else from what all owners have installed in the mesh. `flows` and `doctor` prefer the installed ones to the \
project's.\n\n\
Owners: `apply` stores the declarations and contracts under an owner, and needs `--take-over` to change what \
another owner has applied. \"Owners\" in nats/README.md has the rules.\n\n\
The store is the stream DECLARATIONS, which is replicated like EVT, and has 16 MiB if the account requires a \
limit; `nats stream edit` raises that. No running service depends on it, but `apply` fails if it cannot write \
there. `meshctl retire` removes a service or an event.\n\n\
The gate: `plan` and `apply` refuse a change after which a subscriber would lack its event, every version that it \
reads, or a field that it needs. They also refuse another key, and another format, bound or code in such a field. \
Harm that exists already is not refused, nor is a subscriber that comes before its event or an optional field. An \
owner's last 10 contracts are stored. `apply` accepts them again for 14 days after their replacement, and so does \
`plan` with the `--owner` of a Helm release. Their needs count while heartbeats show a replica that runs them. A replica is known by its subscriptions and \
its start, so one that restarts with an old build passes for a new one if only its fields differ. A key that may \
not subscribe to mesh.ops.* counts old replicas for an hour, and then only warns.\n\n\
Shared or hosted NATS: `plan` names each field that exceeds an account's limit, and services respect \
`max_request_batch`. For `max_bytes_required`, the chart has `provisioning.maxBytes` and `bucketMaxBytes`. A \
server-wide `max_ack_pending` is detected only once EVT exists, so declare less, or omit the field. For a \
JetStream domain behind a leaf node, add `?domain=NAME` to the address, also in the chart's `nats.url`, and \
use `meshctl nats permissions --domain NAME`.";

/// A subcommand with the flags that all of them share.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = DETAILS)]
pub struct Streams {
    #[command(subcommand)]
    pub(crate) verb: Verb,
    /// Apply the declaration with this hash although it breaks subscribers; the refusal prints the hash, and `doctor` lists
    /// each use
    #[arg(long = "override", global = true, env = "MESH_OVERRIDE", value_name = "HASH")]
    #[arg(value_delimiter = ',', value_parser = parse_hash)]
    pub(crate) overrides: Vec<String>,
    #[command(flatten)]
    pub(crate) owner: Owner,
    #[command(flatten)]
    pub(crate) patience: WaitOptions,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Ownership")]
pub(crate) struct Owner {
    /// The owner of these declarations, such as a Helm release [default: the project's name]
    #[arg(long, global = true, env = "MESH_OWNER", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    owner: Option<String>,
    /// The folder with catalogue/, schemas/ and flows.json to install, or their bundle from a service's Helm values
    /// [default: the project's]
    #[arg(long, global = true, value_name = "DIR")]
    contracts: Option<PathBuf>,
    /// Take ownership of declared streams, buckets and consumers that belong to another owner
    #[arg(long, global = true)]
    take_over: bool,
    /// Connect as this service's deploy user, as the chart `service` does: the stream must exist, and buckets get as many
    /// replicas as it has. In a project, this selects the service's part of the declarations
    #[arg(long, global = true, value_name = "SERVICE")]
    for_service: Option<String>,
}

impl Streams {
    /// Runs the subcommand against the mesh that `target` names.
    pub async fn run(self, target: &Target, project: Option<&Project>, format: Format) -> anyhow::Result<Outcome> {
        let folders = match &self.verb {
            Verb::Plan(folders) | Verb::Diff(folders) | Verb::Apply(folders) => folders,
            Verb::Retain => return self.patience.retry(async || retain(target, format).await).await,
            Verb::AcceptGap(accept) => {
                return accept.clone().run(&Broker::connect(target, OPERATOR).await?, format).await;
            }
            Verb::Rewind(rewind) => return rewind.clone().run(&Broker::connect(target, OPERATOR).await?, format).await,
        };
        self.patience.retry(async || self.attempt(folders, target, project, format).await).await
    }

    async fn attempt(
        &self,
        folders: &Folders,
        target: &Target,
        project: Option<&Project>,
        format: Format,
    ) -> anyhow::Result<Outcome> {
        let is_apply = matches!(self.verb, Verb::Apply(_));
        let (broker, submission, installed) = self.owner.open(folders, target, project, is_apply).await?;
        if self.owner.for_service.is_some() && is_apply {
            require_declarations(&broker).await?;
        }
        let take_over = self.owner.take_over;
        // Argo CD reverts by an upgrade, whose check is a `plan` under the release's name.
        let is_hook = self.owner.owner.as_ref().is_some_and(|owner| owner.starts_with("helm/"));
        let takes_rollback = is_hook || is_apply;
        let gate = Gate::Enforced { overrides: &self.overrides, takes_rollback };
        let request = Request { submission: &submission, take_over, gate };
        let report = match self.verb {
            Verb::Apply(_) => request.apply(&broker).await?,
            Verb::Plan(_) => request.plan(&broker).await?,
            _ => install::compare(&broker, &submission, &installed, take_over).await?,
        };
        format.print(&report)?;
        let is_diff = matches!(self.verb, Verb::Diff(_));
        Ok(Outcome::from_answer(if is_diff { report.is_clean() } else { !report.is_refused() }))
    }
}

/// The report of `streams plan`, for the project or for the part of it that one service deploys.
pub async fn plan_deployment(
    target: &Target,
    project: &Project,
    for_service: Option<String>,
) -> anyhow::Result<install::Report> {
    let owner = Owner { for_service, ..Owner::default() };
    let (broker, submission, _) = owner.open(&Folders::default(), target, Some(project), false).await?;
    let gate = Gate::Enforced { overrides: &[], takes_rollback: false };
    Request { submission: &submission, take_over: false, gate }.plan(&broker).await
}

async fn retain(target: &Target, format: Format) -> anyhow::Result<Outcome> {
    format.print(&crate::retention::retain(&Broker::connect(target, OPERATOR).await?).await?)?;
    Ok(Outcome::Yes)
}

/// Accepts an empty text too, which is how a template leaves a variable unset.
fn parse_hash(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() == HASH_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(format!("expected the {HASH_DIGITS} hexadecimal digits that the refusal printed"))
}

impl Owner {
    /// Reads the files before connecting, so that an error in them is reported even without a server.
    async fn open(
        &self,
        folders: &Folders,
        target: &Target,
        project: Option<&Project>,
        is_apply: bool,
    ) -> anyhow::Result<(Broker, Submission, Installed)> {
        let local = Submission::local(&folders.dir, project)?;
        let contracts = self.contracts.as_deref().map(ContractFiles::named).transpose()?;
        let user = self.for_service.as_deref().map_or_else(|| OPERATOR.to_owned(), permissions::deploy_user);
        let (broker, installed) = match store::connect(target, &user, &[]).await {
            // `diff` can do without the records.
            Err(error) if error.downcast_ref().is_some_and(RequestError::is_refused) => {
                let broker = Broker::connect(target, &user).await?;
                let installed = store::read(&broker).await?;
                (broker, installed)
            }
            connected => connected?,
        };
        let mut submission = local.map_or_else(|| Submission::installed(&installed), Ok)?;
        match &mut submission.owner {
            Some(owner) => {
                self.owner.iter().for_each(|chosen| owner.clone_from(chosen));
                if let Some(contracts) = contracts {
                    // A bundle has no title.
                    let title = project.filter(|_| contracts.path.is_file()).map_or(&contracts.title, |it| &it.name);
                    submission.contracts =
                        vec![ContractFiles { name: owner.clone(), title: title.clone(), ..contracts }];
                }
            }
            None if self.owner.is_some() || contracts.is_some() || self.take_over => {
                return Err(Failure::usage("there are no declarations here to own: name them with --project or --dir"));
            }
            None => {}
        }
        if let Some(service) = &self.for_service {
            let release = installed.0.iter().find(|record| record.released_service() == Some(service));
            let owner = match release {
                Some(release) => Some(release.owner.clone()),
                // A deploy user may not store declarations under its project's name.
                None if is_apply => Some(Record::owner_without_helm(service)),
                None => None,
            };
            if owner.is_some() && self.owner.is_none() && submission.owner.is_some() {
                submission.owner = owner;
                submission.narrow_to(service)?;
            }
            join(&broker, &mut submission.declaration).await?;
        }
        Ok((broker, submission, installed))
    }
}

/// Adapts a service's declarations to the mesh that it joins. The stream must exist: a service that created it would own it,
/// and the platform's release could not set its size or replicas.
async fn join(broker: &Broker, declaration: &mut Declaration) -> anyhow::Result<()> {
    let stream = declaration.stream_name();
    let info = match broker.stream_info(stream).await {
        Err(error) if error.is_not_found() => {
            return Err(Failure::unreachable(format!("there is no stream {stream} yet: install the chart mesh")));
        }
        info => info.map_err(|error| error.during(format!("cannot read the configuration of stream {stream}")))?,
    };
    let replicas = &info.config["num_replicas"];
    for bucket in declaration.buckets.values_mut() {
        if bucket.get("num_replicas").and_then(serde_json::Value::as_u64) < replicas.as_u64() {
            bucket.insert("num_replicas".to_owned(), replicas.clone());
        }
    }
    // Side streams belong to the platform, and a deploy user may not read them.
    declaration.side_streams.clear();
    Ok(())
}

/// Makes `--wait` wait for the stream of declarations, which the platform's release creates last and a deploy user may not create.
async fn require_declarations(broker: &Broker) -> anyhow::Result<()> {
    match broker.stream_info(store::STREAM).await {
        Err(error) if error.is_not_found() => Err(Failure::unreachable(format!(
            "there is no stream {} yet: install or upgrade the chart mesh",
            store::STREAM
        ))),
        _ => Ok(()),
    }
}
