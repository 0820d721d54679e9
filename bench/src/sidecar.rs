//! Compares a TypeScript subscriber behind the sidecar, with the library and without, with the Rust subscriber of `consume`. Each
//! updates a row and publishes an event.
//!
//! With batches, the library puts up to 256 deliveries into a transaction, and runs four of those at a time. The other cases have
//! `concurrency = 128`. Without the library, a delivery is one statement, or a transaction of five round trips. The sidecar's memory is
//! the highest of these four cases. The published figures are from `sidecar --runs 3 --batch 256 --meshctl FILE`.

use std::cell::OnceCell;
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

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const EXAMPLE: &str = "examples/polyglot/apps/members";
const ON_LIBRARY: &str = "bench/sidecar/library.ts";
const SUBSCRIBER: &str =
    "protocol = 1\n[subscribers.note]\nevent = 'bench.happened.v1'\npublishes = ['bench.noted.v1']\n";
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, PartialEq, Args)]
pub(crate) struct Size {
    /// Events that each subscriber consumes in a run
    #[arg(long, default_value_t = 10_000)]
    events: usize,
    /// The `meshctl` to run as the sidecar [default: this program, which is larger]
    #[arg(long)]
    meshctl: Option<PathBuf>,
    /// The most deliveries in a batch of the library
    #[arg(long, default_value_t = 64)]
    batch: usize,
    /// The `concurrency` of the subscriber with batches
    #[arg(long, default_value_t = 4)]
    batches: usize,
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

const NAMES: [&str; 6] = [
    "Rust, shared transactions",
    "Rust, a transaction each",
    "TypeScript library, batches",
    "TypeScript library, a transaction each",
    "TypeScript by hand, one statement",
    "TypeScript by hand, a transaction",
];

pub(crate) async fn measure(report: &mut Report, runs: usize, size: Size) -> anyhow::Result<()> {
    let Size { events, meshctl, batch, batches } = size;
    let meshctl = meshctl.map_or_else(std::env::current_exe, Ok)?;
    let (rig, folder) = (Rig::start(Sync::Always).await?, tempfile::tempdir()?);
    consume::prepare(&rig, events).await?;
    let (_on_library, library) = start_on_library(&rig, &folder.path().join("library")).await?;
    let (_by_hand, by_hand) = start_by_hand(&rig, &folder.path().join("by-hand")).await?;
    let sidecars = [
        (library, format!("url = '/mesh/subscribers/note'\nbatch = {batch}\nconcurrency = {batches}")),
        (library, "url = '/mesh/subscribers/note'\nconcurrency = 128".to_owned()),
        (by_hand, "url = '/events/statement'\nconcurrency = 128".to_owned()),
        (by_hand, "url = '/events/transaction'\nconcurrency = 128".to_owned()),
    ]
    .map(|(program, settings)| {
        relay(&meshctl, &rig, format!("{SUBSCRIBER}{settings}")).env("MESH_PROGRAM_URL", format!("http://{program}"))
    });
    let (mut rates, mut peak) =
        (NAMES.map(|name| Series::new(format!("{name}, events/s"))), Series::new("peak memory of the sidecar, MiB"));
    for run in 0..=runs {
        eprintln!("sidecar run {run} of {runs} ({})", if run == 0 { "warm-up" } else { "measured" });
        let (mut measured, mut highest) = (Vec::new(), 0.0_f64);
        for service in [consume::service().subscribe(Note), consume::service().subscribe(NoteAlone)] {
            forget(&rig).await?;
            measured.push(consume::service_rate(&rig, service, Note::NAME, events, 0).await?.0);
        }
        for sidecar in &sidecars {
            forget(&rig).await?;
            let (rate, memory) = rate_behind(&rig, sidecar.clone(), events).await?;
            highest = highest.max(memory);
            measured.push(rate);
        }
        if run > 0 {
            rates.iter_mut().zip(measured).for_each(|(series, rate)| series.push(rate));
            peak.push(highest);
        }
    }
    report.section("Sidecar: a subscriber in TypeScript against the same one in Rust");
    for (typescript, rust, goal) in [(2, 0, 0.6), (4, 0, 0.5), (3, 1, 0.5), (4, 1, 0.5), (5, 1, 0.5)] {
        let name = format!("{} / {}", NAMES[typescript], NAMES[rust]);
        report.ratio(&name, &rates[typescript], &rates[rust], Goal::AtLeast(goal));
    }
    report.value(&peak, Goal::AtMost(64.0));
    rates.iter().for_each(|series| report.series(series));
    Ok(())
}

/// Events per second, and the sidecar's peak memory. Fails if the sidecar ends, since nothing would then consume the rest.
async fn rate_behind(rig: &Rig, program: Program, events: usize) -> anyhow::Result<(f64, f64)> {
    let started = OnceCell::new();
    let start =
        async { ChildProcess::spawn(program).map(|sidecar| started.get_or_init(|| sidecar)).map_err(Into::into) };
    let ended = async {
        loop {
            match started.get() {
                Some(sidecar) if !sidecar.is_running() => return sidecar.log_tail(20),
                _ => tokio::time::sleep(Duration::from_secs(1)).await,
            }
        }
    };
    let (sidecar, rate, _) = tokio::select! {
        measured = consume::rate_of(rig, start, Note::NAME, events, 0) => measured?,
        log = ended => anyhow::bail!("the sidecar has ended:\n{log}"),
    };
    let memory = memory::peak_of(sidecar.pid())?;
    sidecar.shutdown(PATIENCE).await;
    Ok((rate, memory))
}

/// Lets the same events be handled again.
async fn forget(rig: &Rig) -> sqlx::Result<()> {
    sqlx::raw_sql("truncate mesh.inbox, mesh.outbox").execute(&rig.pool).await.map(drop)
}

async fn start_on_library(rig: &Rig, folder: &Path) -> anyhow::Result<(ChildProcess, SocketAddr)> {
    link_packages("libraries/typescript", folder).await?;
    let mut copy = std::process::Command::new("cp");
    copy.args(["-R", "--parents", "libraries/typescript/src", ON_LIBRARY]).arg(folder).current_dir(CHECKOUT);
    anyhow::ensure!(copy.status()?.success(), "cannot copy the library");
    start_program(rig, folder, ON_LIBRARY).await
}

async fn start_by_hand(rig: &Rig, folder: &Path) -> anyhow::Result<(ChildProcess, SocketAddr)> {
    link_packages(EXAMPLE, folder).await?;
    fs::copy(Path::new(CHECKOUT).join(EXAMPLE).join("app.ts"), folder.join("app.ts"))?;
    fs::write(folder.join("note.ts"), include_str!("../sidecar/note.ts"))?;
    start_program(rig, folder, "note.ts").await
}

/// Creates `folder`, with the manifest and the dependencies of a package of the checkout.
async fn link_packages(package: &str, folder: &Path) -> anyhow::Result<()> {
    let read = |file| fs::read_to_string(Path::new(CHECKOUT).join(package).join(file));
    let packages = install::node_packages(&read("package.json")?, &read("package-lock.json")?).await?;
    fs::create_dir(folder)?;
    fs::write(folder.join("package.json"), read("package.json")?)?;
    Ok(std::os::unix::fs::symlink(packages, folder.join("node_modules"))?)
}

async fn start_program(rig: &Rig, folder: &Path, file: &str) -> anyhow::Result<(ChildProcess, SocketAddr)> {
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let node = Program::new("note", install::node().await?).args(["--import", "tsx", file]).current_dir(folder);
    let program =
        ChildProcess::spawn(node.env("MESH_LISTEN", address.to_string()).env("MESH_DATABASE_URL", rig.database_url()))?;
    let listens = wait::until("the program", PATIENCE, || tokio::net::TcpStream::connect(address)).await;
    listens.map_err(|late| anyhow::anyhow!("{late}:\n{}", program.log_tail(20)))?;
    Ok((program, address))
}

/// Starts `meshctl relay` with this `subscribers.toml`.
pub(crate) fn start_relay(meshctl: &Path, rig: &Rig, subscribers: String) -> anyhow::Result<ChildProcess> {
    Ok(ChildProcess::spawn(relay(meshctl, rig, subscribers))?)
}

/// Like the Rust service, it neither relays nor logs each delivery.
fn relay(meshctl: &Path, rig: &Rig, subscribers: String) -> Program {
    Program::new("sidecar", meshctl)
        .args(["relay", "bench"])
        .env("MESH_SUBSCRIBERS_TOML", subscribers)
        .env("MESH_DATABASE_URL", rig.database_url())
        .env("MESH_NATS_URL", rig.nats.url())
        .env("MESH_LISTEN", "127.0.0.1:0")
        .env("MESH_RELAY", "off")
        .env("MESH_LOG", "warn")
}
