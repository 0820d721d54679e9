//! Compares a TypeScript subscriber behind the sidecar with the Rust subscriber of `consume`. Both update a row and publish an event.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use mesh::{Failure, Handled, Received, Subscriber, Tx};
use testkit::{ChildProcess, Program, install, wait};

use crate::consume::{self, Note};
use crate::event::Happened;
use crate::memory;
use crate::report::{Goal, Report, Series};
use crate::rig::{Rig, Sync};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/polyglot/apps/members");
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Args)]
pub(crate) struct Size {
    /// Events that each subscriber consumes in a run
    #[arg(long, default_value_t = 10_000)]
    events: usize,
    /// The `meshctl` to run as the sidecar [default: this program, which is larger]
    #[arg(long)]
    meshctl: Option<PathBuf>,
}

/// [`Note`] with a commit for each event, as a program has.
struct NoteAlone;

impl Subscriber for NoteAlone {
    type Event = Happened;
    const NAME: &'static str = Note::NAME;
    const SHARES_TRANSACTIONS: bool = false;

    async fn handle(&self, tx: &mut Tx, received: Received<Happened>) -> Result<Handled, Failure> {
        Note.handle(tx, received).await
    }
}

pub(crate) async fn measure(report: &mut Report, runs: usize, Size { events, meshctl }: Size) -> anyhow::Result<()> {
    let meshctl = meshctl.map_or_else(std::env::current_exe, Ok)?;
    let (rig, folder) = (Rig::start(Sync::Always).await?, tempfile::tempdir()?);
    consume::prepare(&rig, events).await?;
    let (_program, address) = start_program(&rig, folder.path()).await?;
    let names = [
        "Rust, shared transactions",
        "Rust, a transaction each",
        "TypeScript, one statement",
        "TypeScript, a transaction",
    ];
    let (mut rates, mut peak) =
        (names.map(|name| Series::new(format!("{name}, events/s"))), Series::new("peak memory of the sidecar, MiB"));
    for run in 0..=runs {
        eprintln!("sidecar run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let (mut measured, mut highest) = (Vec::new(), 0.0_f64);
        for service in [consume::service().subscribe(Note), consume::service().subscribe(NoteAlone)] {
            forget(&rig).await?;
            measured.push(consume::service_rate(&rig, service, Note::NAME, events, 0).await?.0);
        }
        for route in ["statement", "transaction"] {
            forget(&rig).await?;
            let start = async { start_sidecar(&meshctl, &rig, address, route) };
            let (sidecar, rate, _) = consume::rate_of(&rig, start, Note::NAME, events, 0).await?;
            highest = highest.max(memory::peak_of(sidecar.pid())?);
            sidecar.shutdown(PATIENCE).await;
            measured.push(rate);
        }
        if run > 0 {
            rates.iter_mut().zip(measured).for_each(|(series, rate)| series.push(rate));
            peak.push(highest);
        }
    }
    report.section("Sidecar: a subscriber in TypeScript against the same one in Rust");
    for (typescript, rust) in [(2, 0), (3, 0), (2, 1), (3, 1)] {
        report.ratio(
            &format!("{} / {}", names[typescript], names[rust]),
            &rates[typescript],
            &rates[rust],
            Goal::AtLeast(0.5),
        );
    }
    report.value(&peak, Goal::AtMost(64.0));
    rates.iter().for_each(|series| report.series(series));
    Ok(())
}

/// Lets the same events be handled again.
async fn forget(rig: &Rig) -> sqlx::Result<()> {
    sqlx::raw_sql("truncate mesh.inbox, mesh.outbox").execute(&rig.pool).await.map(drop)
}

async fn start_program(rig: &Rig, folder: &Path) -> anyhow::Result<(ChildProcess, SocketAddr)> {
    let read = |file| fs::read_to_string(Path::new(EXAMPLE).join(file));
    let packages = install::node_packages(&read("package.json")?, &read("package-lock.json")?).await?;
    std::os::unix::fs::symlink(packages, folder.join("node_modules"))?;
    for file in ["package.json", "app.ts"] {
        fs::write(folder.join(file), read(file)?)?;
    }
    fs::write(folder.join("note.ts"), include_str!("../sidecar/note.ts"))?;
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let node = Program::new("note", install::node().await?).args(["--import", "tsx", "note.ts"]).current_dir(folder);
    let program =
        ChildProcess::spawn(node.env("MESH_LISTEN", address.to_string()).env("MESH_DATABASE_URL", rig.database_url()))?;
    let listens = wait::until("the program", PATIENCE, || tokio::net::TcpStream::connect(address)).await;
    listens.map_err(|late| anyhow::anyhow!("{late}:\n{}", program.log_tail(20)))?;
    Ok((program, address))
}

fn start_sidecar(meshctl: &Path, rig: &Rig, program: SocketAddr, route: &str) -> anyhow::Result<ChildProcess> {
    let subscribers = format!(
        "[subscribers.note]\nevent = 'bench.happened.v1'\nurl = 'http://{program}/events/{route}'\n\
         publishes = ['bench.noted.v1']\nconcurrency = 128"
    );
    start_relay(meshctl, rig, subscribers)
}

/// Starts `meshctl relay` with this `subscribers.toml`. Like the Rust service, it neither relays nor logs each delivery.
pub(crate) fn start_relay(meshctl: &Path, rig: &Rig, subscribers: String) -> anyhow::Result<ChildProcess> {
    let sidecar = Program::new("sidecar", meshctl)
        .args(["relay", "bench"])
        .env("MESH_SUBSCRIBERS_TOML", subscribers)
        .env("MESH_DATABASE_URL", rig.database_url())
        .env("MESH_NATS_URL", rig.nats.url())
        .env("MESH_LISTEN", "127.0.0.1:0")
        .env("MESH_RELAY", "off")
        .env("MESH_LOG", "warn");
    Ok(ChildProcess::spawn(sidecar)?)
}
