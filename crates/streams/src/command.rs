//! The command line of `streams`: the subcommand, and the owner that it runs as.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use cli_base::outcome::{Failure, Outcome};
use cli_base::output::{Format, say};
use client::broker::Broker;
use client::declarations::{Installed, Submission, store};
use client::target::Target;
use project::Project;
use project::contracts::files::ContractFiles;
use project::nats::Declaration;
use project::permissions::{self, OPERATOR};
use tokio::time::{Instant, sleep};

use crate::patience::WaitOptions;
use crate::{Folders, Verb, install};

/// How long a service's release waits for the stream of declarations, and how often it looks.
const DECLARATIONS_WITHIN: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// The end of `streams --help`.
const DETAILS: &str = "\
Format: the files use the JetStream API's format. -1 is unlimited, and a duration is nanoseconds or text such \
as `14d`. An omitted field has the server's default. Any other difference is drift, except a paused consumer \
or extra replicas; remove those replicas with `nats stream edit`. In a project, a file may also be the output \
of `nats stream info --json` or `nats consumer info --json`, but the chart `mesh` needs plain configurations. \
A project without stream.json creates the default streams only if they are missing.\n\n\
Sources: `streams`, `graph`, `contracts` and `nats` take their declarations from flags, else from the project, \
else from what all owners have installed in the mesh. `flows` and `doctor` prefer the installed ones to the \
project's. The last resort is the example shop, whose declarations are also added if its consumers exist \
without its catalogue; a note on standard error says so.\n\n\
Owners: `apply` stores the declarations and contracts under an owner, which is `--owner`, else the project's \
name, else `unnamed` (pass `--contracts` then). The charts use `helm/NAMESPACE/...`. A stream, bucket or \
consumer belongs to the first owner that applies it. Others may declare it identically, and need `--take-over` \
to change it. That prevents mistakes, and is not access control. Another owner's consumer is not drift. An \
unowned consumer is drift for the stream's owner, and so are contracts that differ from the installed ones.\n\n\
The store is the stream DECLARATIONS, which is replicated like EVT, and has 16 MiB if the account requires a \
limit. No service depends on it: if writing fails, `apply` only warns, and the next run restores it. To retire \
an owner, delete its consumers and run `nats stream purge DECLARATIONS --subject \
'mesh.ctl._declarations.OWNER.>'`.\n\n\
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
    /// The folder with catalogue/, schemas/ and flows.json to install [default: the project's]
    #[arg(long, global = true, value_name = "DIR")]
    contracts: Option<PathBuf>,
    /// Take ownership of declared streams, buckets and consumers that belong to another owner
    #[arg(long, global = true)]
    take_over: bool,
    /// Connect as this service's deploy user, as the chart `service` does: the stream must exist, and buckets get as many
    /// replicas as it has
    #[arg(long, global = true, value_name = "SERVICE")]
    for_service: Option<String>,
}

impl Streams {
    /// Runs the subcommand against the mesh that `target` names.
    pub async fn run(self, target: &Target, project: Option<&Project>, format: Format) -> anyhow::Result<Outcome> {
        let folders = match &self.verb {
            Verb::Plan(folders) | Verb::Diff(folders) | Verb::Apply(folders) => folders,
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
        let (broker, submission, installed) = self.owner.open(folders, target, project).await?;
        if self.owner.for_service.is_some() && matches!(self.verb, Verb::Apply(_)) {
            wait_for_declarations(&broker).await;
        }
        let report = match self.verb {
            Verb::Apply(_) => install::install(&broker, &submission, &installed, self.owner.take_over).await?,
            _ => install::compare(&broker, &submission, &installed, self.owner.take_over).await?,
        };
        format.print(&report)?;
        let is_diff = matches!(self.verb, Verb::Diff(_));
        Ok(Outcome::from_answer(if is_diff { report.is_clean() } else { report.plan.refused().next().is_none() }))
    }
}

impl Owner {
    /// Reads the files before connecting, so that an error in them is reported even without a server.
    async fn open(
        &self,
        folders: &Folders,
        target: &Target,
        project: Option<&Project>,
    ) -> anyhow::Result<(Broker, Submission, Installed)> {
        let local = Submission::local(&folders.dir, project)?;
        let contracts = self.contracts.as_deref().map(ContractFiles::named).transpose()?;
        let user = self.for_service.as_deref().map_or_else(|| OPERATOR.to_owned(), permissions::deploy_user);
        let broker = Broker::connect(target, &user).await?;
        let installed = store::read(&broker).await?;
        let mut submission = local.map_or_else(|| Submission::installed_or_shop(&installed), Ok)?;
        match &mut submission.owner {
            Some(owner) => {
                self.owner.iter().for_each(|chosen| owner.clone_from(chosen));
                if let Some(contracts) = contracts {
                    submission.contracts = vec![ContractFiles { name: owner.clone(), ..contracts }];
                }
            }
            None if self.owner.is_some() || contracts.is_some() || self.take_over => {
                return Err(Failure::usage("there are no declarations here to own: name them with --project or --dir"));
            }
            None => {}
        }
        if self.for_service.is_some() {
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

/// Waits for the stream of declarations, which the platform's release creates last and a deploy user may not create. The wait
/// is limited, because a mesh can run without that stream.
async fn wait_for_declarations(broker: &Broker) {
    let is_missing = async || broker.stream_info(store::STREAM).await.is_err_and(|error| error.is_not_found());
    let deadline = Instant::now() + DECLARATIONS_WITHIN;
    if is_missing().await {
        say(format_args!("waiting: there is no stream {} yet", store::STREAM));
        while is_missing().await && Instant::now() < deadline {
            sleep(LOOK_EVERY).await;
        }
    }
}
