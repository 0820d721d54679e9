//! `pod`: helper commands for the Helm charts' pods, whose images have no shell.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use clap::Subcommand;
use cli_base::outcome::Outcome;
use cli_base::output::say;
use cli_base::signals::Signals;
use client::broker::{ANSWER_WITHIN, Broker};
use client::declarations::store;
use client::selection::Selection;
use client::target::Target;
use project::permissions::OPERATOR;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpStream;

const PAUSE: Duration = Duration::from_millis(500);

/// The subcommands of `pod`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum Verb {
    /// Do nothing until SIGTERM, so that `kubectl exec` can run other commands
    Idle,
    /// Wait until `streams apply` has provisioned the mesh
    Wait {
        /// The NATS user of the credentials
        #[arg(long, value_name = "NAME", default_value = OPERATOR)]
        user: String,
        /// Also wait until this address accepts connections
        #[arg(long, value_name = "HOST:PORT")]
        database: Option<String>,
        /// Also wait until this service's consumer exists
        #[arg(long, value_name = "SERVICE")]
        consumer: Option<String>,
    },
    /// Send SIGHUP to a NATS server whenever one of the files changes
    Reload {
        /// The server's pid_file
        #[arg(long, value_name = "FILE")]
        pid_file: PathBuf,
        /// The files that the server's configuration refers to
        #[arg(value_name = "FILE", required = true)]
        files: Vec<PathBuf>,
    },
}

impl Verb {
    pub(crate) async fn run(self, selection: &Selection) -> anyhow::Result<Outcome> {
        // PID 1 of a container ignores signals for which it has no handler.
        let mut signals = Signals::new()?;
        let work = async {
            match &self {
                Self::Idle => std::future::pending().await,
                Self::Wait { user, database, consumer } => {
                    wait(&selection.resolve()?, user, database.as_deref(), consumer.as_deref()).await;
                }
                Self::Reload { pid_file, files } => reload(pid_file, files).await,
            }
            Ok(Outcome::Yes)
        };
        tokio::select! {
            ended = work => ended,
            () = signals.end() => Ok(Outcome::from_answer(!matches!(self, Self::Wait { .. }))),
        }
    }
}

async fn wait(target: &Target, user: &str, database: Option<&str>, consumer: Option<&str>) {
    let mut reported = String::new();
    while let Err(error) = is_provisioned(target, user, database, consumer).await {
        report(&mut reported, format!("waiting: {error:#}"));
        tokio::time::sleep(PAUSE).await;
    }
}

/// Checks that the mesh is provisioned. `streams apply` stores the declarations last, so their presence implies that the assets
/// exist.
async fn is_provisioned(
    target: &Target,
    user: &str,
    database: Option<&str>,
    consumer: Option<&str>,
) -> anyhow::Result<()> {
    if let Some(address) = database {
        let connected = tokio::time::timeout(ANSWER_WITHIN, TcpStream::connect(address)).await;
        connected.unwrap_or_else(|late| Err(late.into())).with_context(|| format!("cannot connect to {address}"))?;
    }
    let broker = Broker::connect(target, user).await?;
    anyhow::ensure!(!store::read(&broker).await?.is_empty(), "the streams and consumers have not been applied");
    if let Some(name) = consumer {
        broker.consumer_info(client::STREAM, name).await.with_context(|| format!("cannot find the consumer {name}"))?;
    }
    Ok(())
}

/// Sends SIGHUP whenever a file changes. Compares contents, because Kubernetes updates a mounted file by swapping a parent
/// symlink.
async fn reload(pid_file: &Path, files: &[PathBuf]) {
    let contents = || -> Vec<Option<Vec<u8>>> { files.iter().map(|file| std::fs::read(file).ok()).collect() };
    // A server that is already running may have read older files, so reload it once.
    let mut loaded = (!pid_file.exists()).then(contents);
    say(format_args!("watching {} files", files.len()));
    let mut reported = String::new();
    loop {
        let current = Some(contents());
        if current != loaded {
            match reload_twice(pid_file).await {
                Ok(()) => {
                    say("the server was told to reload");
                    loaded = current;
                    reported = String::new();
                }
                Err(error) => report(&mut reported, format!("cannot signal the server: {error:#}")),
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// The imports of an account that a reload has added work only after the next reload, as of nats-server 2.15.1.
async fn reload_twice(pid_file: &Path) -> anyhow::Result<()> {
    send_sighup(pid_file)?;
    tokio::time::sleep(PAUSE).await;
    send_sighup(pid_file)
}

fn send_sighup(pid_file: &Path) -> anyhow::Result<()> {
    let text = std::fs::read_to_string(pid_file).with_context(|| format!("cannot read {}", pid_file.display()))?;
    let pid = text.trim().parse().ok().filter(|pid| *pid > 0).and_then(Pid::from_raw);
    Ok(kill_process(pid.with_context(|| format!("{} holds no process id", pid_file.display()))?, Signal::HUP)?)
}

/// Prints a line unless it repeats the previous one.
fn report(last: &mut String, line: String) {
    if line != *last {
        say(&line);
        *last = line;
    }
}
