//! Compares the streams, buckets and consumers on a NATS server with the declarations in `nats/`, and applies those declarations.
//!
//! [`Streams`] is the command `meshctl streams`. Other commands call [`compare()`] and [`install()`] directly.
//! A [`Plan`] says what would change, and [`rewind`] redelivers stored events to a service.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

mod accept_gap;
mod account;
mod additions;
mod command;
mod compare;
mod copies;
mod fields;
pub mod gate;
mod install;
mod ownership;
mod patience;
pub mod plan;
mod requirements;
pub mod retention;
mod review;
pub mod rewind;
mod rules;
pub mod subscribers;
mod unstated;

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::{Args, Subcommand};
use cli_base::outcome::Outcome;
use cli_base::output::Format;
use client::broker::{Broker, RequestError};
pub use client::consumers::list as consumers;
use client::consumers::{Listed, put};
use client::declarations::Sources;
use client::target::Target;
use project::Project;
use project::nats::{Config, Declaration};
use serde::Serialize;
use serde_json::Value;

pub use accept_gap::AcceptGap;
pub use command::{Streams, plan_deployment};
pub use install::{Report, Stored, compare, install};
pub use plan::{Action, AssetKind, AssetPlan, Live, Plan};
use rewind::Rewind;
pub use rules::Verdict;

/// The subcommands of `streams`.
#[derive(Debug, Clone, Subcommand)]
pub enum Verb {
    /// Answer "can I deploy?": show what `apply` would change, and whom that would harm; exits 1 if it would refuse
    Plan(Folders),
    /// Create and update what is declared, and store the declarations in the mesh; never deletes, and refuses changes
    /// that would lose events or consumer positions, or harm a subscriber
    ///
    /// Nothing changes if any field is refused. That includes a value that the server would reject or silently replace, such as
    /// overlapping filters; one that a service would not start on, such as an `ack_wait` below 10 s; and one that loses data:
    /// `storage: memory`, `discard: old`, `persist_mode: async`, or a limit that leaves less than a tenth free. To remove
    /// `max_bytes` or `max_msgs`, use `nats stream edit`. A bad value that is already on the server only gets a note. Only the
    /// server checks `mirror`, `sources`, `republish`, `placement`, its storage and overlaps between streams.
    ///
    /// The stream has `retention: limits`, because new services, observers and replays reread events. With `discard: new`, a full
    /// stream refuses events and drops no unread ones. `allow_atomic` gives one disk sync per batch, and `deny_purge` prevents
    /// accidents. `duplicate_window` is only an optimisation, since inboxes deduplicate.
    ///
    /// An inbox bucket needs at least twice the stream's `max_age`, since an event can be republished late, and a bucket of dead
    /// letters has none. `allow_msg_ttl` and `subject_delete_marker_ttl` let unfinished entries outlive `max_age`, also across a
    /// restart; the second is added for you, and costs a write per expiry. `allow_direct: false` sends reads to the leader, so
    /// they are never stale.
    ///
    /// A consumer's filters must cover every major version that the service reads, or stored events would be skipped.
    /// `max_deliver` is unlimited, because the server would drop an event at the limit. `max_ack_pending` bounds the events in
    /// flight across replicas.
    ///
    /// Each subscriber of the service's catalogue entry is declared in the consumer's metadata, as `mesh.subscriber.NAME`, and
    /// stays there with its filters until `meshctl subscribers retire`. Neither a kept entry nor a consumer without entries is
    /// drift. Without a catalogue entry, the entries in the consumer's file are used. A consumer with the metadata `mesh.control:
    /// none` has no runtime, and gets no entries.
    ///
    /// A new consumer needs a `deliver_policy` if the stream already holds events for it. It gets `mesh.order`, and `mesh.key_order`
    /// unless a bucket `inbox_NAME` is declared. An existing consumer keeps whichever of these three its file leaves out.
    ///
    /// A lost consumer is recreated where it first started, with only the subscribers of the files. Its old position is not saved,
    /// because after a restore that position would skip events. Each duplicate costs one inbox lookup, and new events wait behind
    /// the duplicates.
    Apply(Folders),
    /// Show how the server differs from the declarations; exits 1 if it does
    Diff(Folders),
    /// Redeliver stored events to a service, for a subscriber that has not had them; its other subscribers skip them as
    /// duplicates
    ///
    /// This is safe while the service runs. It pauses the consumer, waits a second, resets it, never beyond an unacknowledged
    /// message, and resumes it a second later. If `meshctl` dies meanwhile, the pause expires after ten seconds. A consumer that
    /// you had paused keeps its deadline.
    ///
    /// `--to start` gives the service the stream's whole history. If you use a bare `nats consumer reset` instead of this command, stop
    /// the service first.
    Rewind(Rewind),
    /// Keep events for as long as a declared consumer needs them; run it every hour, as the chart `mesh` does
    ///
    /// Three days before a waiting event would expire, this raises the stream's `max_age`, and that of the inbox buckets. Once the
    /// consumer has caught up or is retired, it lowers them to their declarations. Services keep their inboxes and their published
    /// events longer meanwhile. The longer age is no drift, and `apply` leaves it.
    Retain,
    /// Let a service go on that has stopped delivering, because events may have expired before it read them
    ///
    /// `doctor` names the span of time. The events do not come back, so make up for them first. The service records the span, who
    /// accepted it and why. This also does what `retain` does, so that no more events expire while the service resumes.
    AcceptGap(AcceptGap),
}

/// The folder with the NATS declarations.
#[derive(Debug, Clone, Default, Args)]
pub struct Folder {
    /// The folder with stream.json, buckets/, consumers/ and users.json [default: the project's, else what is installed in the mesh]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// The folders with the NATS declarations of the platform and of other teams.
#[derive(Debug, Clone, Default, Args)]
pub struct Folders {
    /// The folder with stream.json, buckets/, consumers/ and users.json; repeat it for other teams' folders, which need
    /// only consumers/ or buckets/ [default: the project's, else what is installed in the mesh]
    #[arg(long, value_name = "DIR")]
    pub dir: Vec<PathBuf>,
}

/// The result of `streams apply`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Applied {
    /// Whether the plan was applied. If any change is refused, none is made.
    pub applied: bool,
    /// The plan.
    #[serde(flatten)]
    pub plan: Plan,
}

/// Runs the subcommand.
///
/// # Errors
/// When the declaration or the server cannot be read, or the server refuses.
pub async fn run(verb: Verb, target: &Target, format: Format) -> anyhow::Result<Outcome> {
    let streams = Streams {
        verb,
        overrides: Vec::new(),
        owner: command::Owner::default(),
        patience: patience::WaitOptions::default(),
    };
    streams.run(target, Project::find(None)?.as_ref(), format).await
}

impl Folders {
    /// Reads and merges the folders.
    ///
    /// # Errors
    /// A usage error when they cannot be read or conflict.
    pub fn load(&self) -> anyhow::Result<Declaration> {
        if self.dir.is_empty() { load(None) } else { Declaration::load_all(&self.dir) }
    }
}

/// Reads the declaration from the chosen folder, else from the project in the working directory.
///
/// # Errors
/// A usage error when the declaration is missing or malformed.
pub fn load(directory: Option<&Path>) -> anyhow::Result<Declaration> {
    directory.map_or_else(|| Sources::local(Project::find(None)?).declaration(), Declaration::load)
}

/// Compares the declaration with the server.
///
/// # Errors
/// When a request to the server fails.
pub async fn plan(broker: &Broker, declaration: &Declaration) -> anyhow::Result<Plan> {
    let live = live(broker, declaration).await?;
    review::plan(broker, &effective(declaration, &live), &live).await
}

/// The configurations to send: the declared ones, with the replicas, the retention and the subscribers that the server keeps.
fn effective(declaration: &Declaration, live: &Live) -> Declaration {
    subscribers::merged(retention::kept(copies::kept(&fields::normalised(declaration), live), live), live)
}

/// Applies the declaration, or changes nothing if any change would lose data.
///
/// # Errors
/// When the server refuses, or still differs afterwards.
pub async fn apply(broker: &Broker, declaration: &Declaration) -> anyhow::Result<Applied> {
    let live = live(broker, declaration).await?;
    let declaration = &effective(declaration, &live);
    let plan = review::plan(broker, declaration, &live).await?;
    if plan.refused().next().is_some() {
        return Ok(Applied { applied: false, plan });
    }
    let stream = declaration.stream_name();
    for asset in plan.assets.iter().filter(|asset| asset.action != Action::None) {
        let done = match asset.kind {
            AssetKind::Stream => {
                let config = declaration.side_streams.get(&asset.name).unwrap_or(&declaration.stream);
                apply_stream(broker, asset, &asset.name, config).await
            }
            AssetKind::Bucket => {
                let stream = format!("KV_{}", asset.name);
                apply_stream(broker, asset, &stream, &declaration.buckets[&asset.name]).await
            }
            AssetKind::Consumer => {
                let action = if asset.action == Action::Create { "create" } else { "update" };
                put(broker, stream, &asset.name, action, &declaration.consumers[&asset.name]).await
            }
        };
        done.map_err(|error| error.during(asset))?;
    }
    additions::take_effect(broker, declaration, &live).await?;
    let left = self::plan(broker, declaration).await?;
    if left.changes_anything() {
        bail!("the server accepted everything and still differs:\n{left}");
    }
    Ok(Applied { applied: true, plan })
}

async fn apply_stream(
    broker: &Broker,
    asset: &AssetPlan,
    stream: &str,
    config: &Config,
) -> Result<Value, RequestError> {
    let verb = if asset.action == Action::Create { "CREATE" } else { "UPDATE" };
    broker.api(&format!("STREAM.{verb}.{stream}"), config).await
}

/// Reads the server's current configurations.
///
/// # Errors
/// When a request fails, or the server of a declared consumer does not respond.
pub async fn live(broker: &Broker, declaration: &Declaration) -> anyhow::Result<Live> {
    let stream = declaration.stream_name();
    let mut live = Live { stream: live_stream(broker, stream).await?, ..Live::default() };
    for name in declaration.side_streams.keys() {
        let config = live_stream(broker, name).await?;
        live.side_streams.extend(config.map(|config| (name.clone(), config)));
    }
    for name in declaration.buckets.keys() {
        let config = live_stream(broker, &format!("KV_{name}")).await?;
        live.buckets.extend(config.map(|config| (name.clone(), config)));
    }
    if live.stream.is_none() {
        return Ok(live);
    }
    let listed = Listed::read(broker, stream).await?;
    listed.has_all_of(declaration)?;
    for consumer in listed.found {
        // Skip ephemeral consumers, such as those of meshctl's readers or an observer.
        if let (Some(name), Some(config)) =
            (consumer["config"]["durable_name"].as_str(), consumer["config"].as_object())
        {
            live.consumers.insert(name.to_owned(), config.clone());
        }
    }
    Ok(live)
}

/// The configuration of a stream, if there is one.
async fn live_stream(broker: &Broker, name: &str) -> anyhow::Result<Option<Config>> {
    match broker.stream_info(name).await {
        Ok(info) => Ok(info.config.as_object().cloned()),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.during(format!("cannot read the configuration of stream {name}"))),
    }
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.plan)?;
        match (self.applied, self.plan.changes_anything()) {
            (false, _) => writeln!(f, "nothing was changed, because part of the plan is refused"),
            (true, false) => writeln!(f, "nothing to do"),
            (true, true) => writeln!(f, "done"),
        }
    }
}

#[cfg(test)]
mod tests;
