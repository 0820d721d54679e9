//! `streams`: makes the server what `nats/` declares, and tells where it is not.

mod account;
mod command;
mod compare;
mod copies;
mod fields;
mod install;
mod ownership;
pub mod plan;
mod requirements;
mod review;
pub mod rewind;
mod rules;

use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Value, json};

pub(crate) use command::Streams;
pub(crate) use install::{Stored, compare, install};
pub use plan::{Action, AssetKind, AssetPlan, Live, Plan};
use rewind::Rewind;
pub use rules::Verdict;

use crate::base::outcome::Outcome;
use crate::base::output::Format;
use crate::client::broker::{Broker, RequestError};
use crate::client::consumers::Listed;
pub use crate::client::consumers::list as consumers;
use crate::client::target::Target;
use crate::declarations::Sources;
use crate::project::Project;
use crate::project::nats::{Config, Declaration};

/// What to do with stream, buckets and consumers.
#[derive(Debug, Clone, Subcommand)]
pub enum Verb {
    /// What `apply` would change, field by field; ends with 1 when it would refuse
    Plan(Folders),
    /// Creates and updates, and stores the declarations in the mesh; never deletes, and refuses what would lose facts or positions
    Apply(Folders),
    /// What differs; ends with 1 when anything does
    Diff(Folders),
    /// Has a service hear again what the stream holds: for a subscriber that was added to it, since the others have settled it
    Rewind(Rewind),
}

/// Where the declaration is.
#[derive(Debug, Clone, Default, Args)]
pub struct Folder {
    /// The folder with stream.json, buckets/, consumers/ and users.json [default: the project's, else what is installed in the mesh]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}

/// Where the declaration is, that of a team beside the platform's.
#[derive(Debug, Clone, Default, Args)]
pub struct Folders {
    /// The folder with stream.json, buckets/, consumers/ and users.json; repeated, also those of teams, which need only have
    /// consumers/ or buckets/ [default: the project's, else what is installed in the mesh]
    #[arg(long, value_name = "DIR")]
    pub dir: Vec<PathBuf>,
}

/// What `apply` did.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Applied {
    /// Whether everything was done; when anything is refused, nothing is done.
    pub applied: bool,
    /// What there was to do.
    #[serde(flatten)]
    pub plan: Plan,
}

/// Runs the verb.
///
/// # Errors
/// When the declaration or the server cannot be read, or the server refuses.
pub async fn run(verb: Verb, target: &Target, format: Format) -> anyhow::Result<Outcome> {
    Streams { verb, owner: command::Owner::default() }.run(target, Project::find(None)?.as_ref(), format).await
}

impl Folders {
    /// What they declare together.
    ///
    /// # Errors
    /// A usage error when they cannot be read or do not fit together.
    pub fn load(&self) -> anyhow::Result<Declaration> {
        if self.dir.is_empty() { load(None) } else { Declaration::load_all(&self.dir) }
    }
}

/// Reads the declaration from the chosen folder, else from the project in the working directory, else the shop's.
///
/// # Errors
/// A usage error when it is not there or malformed.
pub fn load(directory: Option<&Path>) -> anyhow::Result<Declaration> {
    directory.map_or_else(|| Sources::local(Project::find(None)?).declaration(), Declaration::load)
}

/// Compares the declaration with the server.
///
/// # Errors
/// When the server cannot be asked.
pub async fn plan(broker: &Broker, declaration: &Declaration) -> anyhow::Result<Plan> {
    let live = live(broker, declaration).await?;
    review::plan(broker, &copies::kept(&fields::normalised(declaration), &live), &live).await
}

/// Makes the server what is declared, or does nothing when a part of it would lose something.
///
/// # Errors
/// When the server refuses, or is not as declared afterwards.
pub async fn apply(broker: &Broker, declaration: &Declaration) -> anyhow::Result<Applied> {
    let live = live(broker, declaration).await?;
    let declaration = &copies::kept(&fields::normalised(declaration), &live);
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
            AssetKind::Consumer => apply_consumer(broker, stream, asset, &declaration.consumers[&asset.name]).await,
        };
        done.map_err(|error| error.during(asset))?;
    }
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

async fn apply_consumer(
    broker: &Broker,
    stream: &str,
    asset: &AssetPlan,
    config: &Config,
) -> Result<Value, RequestError> {
    // Without the word the server would take either for the other.
    let action = if asset.action == Action::Create { "create" } else { "update" };
    let request = json!({ "stream_name": stream, "config": config, "action": action });
    broker.api(&format!("CONSUMER.CREATE.{stream}.{}", asset.name), &request).await
}

/// What is on the server.
///
/// # Errors
/// When it cannot be asked, or does not know how a declared consumer is.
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
        // One without a durable name is somebody's passing glance: a reader of ours, an observer.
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
    match broker.api(&format!("STREAM.INFO.{name}"), &json!({})).await {
        Ok(info) => Ok(info["config"].as_object().cloned()),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.during(format!("cannot look at the stream {name}"))),
    }
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.plan)?;
        match (self.applied, self.plan.changes_anything()) {
            (false, _) => writeln!(f, "nothing was changed, because a part of it is refused"),
            (true, false) => writeln!(f, "nothing to do"),
            (true, true) => writeln!(f, "done"),
        }
    }
}

#[cfg(test)]
mod tests;
