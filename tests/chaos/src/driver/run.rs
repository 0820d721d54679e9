//! Runs one schedule, from starting the shop to the verdict.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use acceptance::checker::{self, Check};
use acceptance::shop::{Bed, Broker, Placed, Replica, Service, Shop, Workload};
use anyhow::{Context, Result, anyhow};
use futures_util::future::try_join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::{books, commits, histories, keep, key_order, load, tally, topology};
use crate::coverage;
use crate::invariants;
use crate::library::project::Projects;
use crate::outcome::{Fired, Outcome, Tally, Verdict};
use crate::schedule::{Application, Event, Fault, Schedule};

/// The timeout of a run: several times the duration of its load, faults and recovery.
const RUN_LIMIT: Duration = Duration::from_secs(420);

/// The programs and settings that a run uses.
#[derive(Debug, Clone)]
pub(crate) struct Bench {
    /// The shop's binary, and the directory for the data of failed runs.
    pub(crate) bed: Bed,
    /// The shops on the libraries.
    pub(crate) projects: Arc<Projects>,
    /// Additional environment variables for every service.
    pub(crate) environment: Vec<(String, String)>,
    /// The versions of NATS and PostgreSQL.
    pub(crate) versions: Versions,
    /// Whether the services with a database keep a key's order across their subscribers.
    pub(crate) key_order: bool,
    /// A mutation: SQL to run in a service's database before its first request.
    pub(crate) sabotage: Option<(crate::schedule::Service, &'static str)>,
}

/// The server versions to run. `None` selects the installed version.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Versions {
    pub(crate) nats: Option<String>,
    /// The major version.
    pub(crate) postgres: Option<u32>,
}

/// The state that a run's load and faults share.
pub(super) struct Run<'a> {
    pub(super) shop: &'a Shop,
    pub(super) schedule: &'a Schedule,
    key_order: bool,
    /// The number of orders accepted so far.
    pub(super) accepted: watch::Sender<u32>,
    /// The number of faults that have ended.
    healed: watch::Sender<usize>,
    /// Whether every fault is over.
    pub(super) calm: AtomicBool,
    begun: Instant,
    fired: Mutex<Vec<Fired>>,
    findings: Mutex<Findings>,
    /// When something last happened that may delay the recovery from a timed fault.
    pub(super) disturbed: Mutex<Option<Instant>>,
    /// One lock per component, so that each has one fault at a time.
    locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

/// What faults have checked and measured while they ran.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) checks: Vec<Check>,
    pub(super) recoveries: Vec<(&'static str, u64)>,
}

/// The results of a completed run.
pub(super) struct Seen {
    pub(super) verdict: Verdict,
    pub(super) looked: Vec<crate::outcome::CheckStats>,
    pub(super) tally: Tally,
    recovery: Option<Duration>,
}

/// Runs a schedule.
pub(crate) async fn run(bench: &Bench, schedule: &Schedule) -> Outcome {
    let begun = Instant::now();
    let mut outcome = Outcome {
        schedule: schedule.clone(),
        verdict: Verdict::Passed,
        servers: String::new(),
        fired: Vec::new(),
        looked: Vec::new(),
        tally: Tally::default(),
        recovery_millis: None,
        took_millis: 0,
        kept: None,
        smallest: None,
    };
    // The run has its own timeout, after which its data is saved. This outer one covers the start-up and that saving.
    if let Err(error) = within(2 * RUN_LIMIT, start(bench, schedule, &mut outcome)).await {
        outcome.verdict = Verdict::Harness(format!("{error:#}"));
    }
    outcome.took_millis = millis(begun.elapsed());
    outcome
}

async fn within<T>(limit: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(limit, work).await.unwrap_or_else(|_| Err(anyhow!("the run hangs")))
}

async fn start(bench: &Bench, schedule: &Schedule, outcome: &mut Outcome) -> Result<()> {
    let library = bench.projects.of(schedule.application).await.context("make the project")?;
    let shop = topology::builder(bench, schedule, library.cloned()).start().await.context("start the shop")?;
    let postgres = shop.servers().postgres(Service::Orders)?.version();
    outcome.servers = format!("nats-server {}, PostgreSQL {postgres}", shop.nats().version());
    if let Some((service, sql)) = bench.sabotage {
        shop.servers().execute(service.of_shop(), sql.to_owned()).await.context("apply the mutation to a service")?;
    }
    if bench.key_order {
        key_order::until_in_force(&shop).await?;
    }
    if schedule.events.is_empty() {
        // Such a run must have no redelivery, and a handover of buckets may rightly cause some.
        shop.buckets_shared().await?;
    }
    let run = Run {
        shop: &shop,
        schedule,
        key_order: bench.key_order,
        accepted: watch::Sender::new(0),
        healed: watch::Sender::new(0),
        calm: AtomicBool::new(false),
        begun: Instant::now(),
        fired: Mutex::default(),
        findings: Mutex::default(),
        disturbed: Mutex::default(),
        locks: Mutex::default(),
    };
    let seen = within(RUN_LIMIT, run.through()).await;
    outcome.fired = run.fired.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let seen = match seen {
        Ok(seen) => seen,
        Err(error) => {
            outcome.kept = keep::everything(bench, &shop, schedule).await;
            return Err(error);
        }
    };
    outcome.verdict = seen.verdict;
    outcome.looked = seen.looked;
    outcome.tally = seen.tally;
    outcome.recovery_millis = seen.recovery.map(millis);
    if outcome.passed() {
        shop.forget_logs();
    } else {
        outcome.kept = keep::everything(bench, &shop, schedule).await;
    }
    Ok(())
}

impl Run<'_> {
    async fn through(&self) -> Result<Seen> {
        if self.schedule.application != Application::Rust {
            return self.through_library().await;
        }
        let workload = Workload::prepare(self.shop).await.context("open accounts and create stock")?;
        self.arm().await.context("arm the fail-points")?;
        let everything = async { tokio::join!(load::place(self, &workload), self.faults()) };
        let ((placed, healed), books) = books::watched(self.shop, everything).await;
        healed?;
        let placed = match placed {
            Ok(placed) => placed,
            Err(error) => return Ok(self.given_up(&error)),
        };
        let mut seen = self.recovery().await;
        match &mut seen.verdict {
            Verdict::NotQuiet(why) => *why += &format!("\n{}", self.unfinished().await),
            _ => self.judge(&placed, books, &mut seen).await?,
        }
        Ok(seen)
    }

    /// Injects every fault, and returns when all have ended.
    pub(super) async fn faults(&self) -> Result<()> {
        let done = try_join_all(self.schedule.events.iter().map(|event| self.trigger(event))).await;
        self.calm.store(true, Relaxed);
        done.map(drop)
    }

    /// The results of a run in which a request was never accepted.
    pub(super) fn given_up(&self, error: &anyhow::Error) -> Seen {
        self.seen(Verdict::NotQuiet(format!("a customer gave up: {error:#}")), None)
    }

    /// Waits until the shop is idle. Returns the results before any check.
    pub(super) async fn recovery(&self) -> Seen {
        let healed = Instant::now();
        let idle = async {
            self.shop.ready().await?;
            self.restored().await?;
            self.shop.quiet().await?;
            if self.key_order { key_order::until_in_force(self.shop).await } else { Ok(()) }
        };
        match idle.await {
            Ok(()) => self.seen(Verdict::Passed, Some(healed.elapsed())),
            Err(error) => self.seen(Verdict::NotQuiet(format!("{error:#}")), None),
        }
    }

    fn seen(&self, verdict: Verdict, recovery: Option<Duration>) -> Seen {
        let recoveries = self.findings().recoveries.clone();
        let tally = Tally { recoveries, ..tally::of_processes(self.shop, self.schedule) };
        Seen { verdict, looked: Vec::new(), tally, recovery }
    }

    pub(super) fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs all checks, and sets the verdict.
    async fn judge(&self, placed: &[Placed], mut books: Check, seen: &mut Seen) -> Result<()> {
        let evidence = self.shop.evidence().await.context("collect the evidence")?;
        let record = self.shop.record().clone();
        let expected = self.shop.expected().clone();
        let mut report = checker::check(&evidence, &record, &expected);
        let ends = invariants::ends(placed, &evidence);
        let bounded = invariants::bounded(self.shop).await.context("check for leaked resources")?;
        let panics = self.schedule.events.iter().any(|event| event.what.panics());
        invariants::books(&mut books, self.shop).await;
        let mut own = vec![ends, bounded, books, invariants::answers(&self.shop.answers(), panics)];
        own.push(invariants::processes(self.shop.all_replicas().count(), &seen.tally.crashes, panics));
        // A delivery whose commit a failover has lost is rightly handled, and logged, a second time.
        if !self.schedule.events.iter().any(|event| matches!(event.what, Fault::DatabaseFailover { .. })) {
            own.push(invariants::handled_once(self.logs_with_intact_inbox()));
        }
        if self.schedule.events.iter().all(|event| event.what.keeps_order()) {
            own.push(invariants::order(&evidence.stream, &commits::of_each_service(self.shop).await?));
        }
        let durables = self.shop.deliveries(&evidence.stream).await?;
        if self.schedule.events.is_empty() {
            own.push(invariants::deliveries(&durables));
        }
        tally::of_evidence(&mut seen.tally, &evidence);
        tally::of_durables(&mut seen.tally, &durables);
        tally::of_metrics(&mut seen.tally, self.shop).await?;
        // These checks run last, because they change the stream's leader.
        if let Broker::Cluster(cluster) = self.shop.servers().broker() {
            own.push(invariants::replicas(cluster).await);
            own.push(invariants::histories(histories::of_each_node(cluster).await));
        }
        report.extend(own);
        report.extend(self.findings().checks.clone());
        seen.looked = invariants::looked(&report);
        let not_struck = coverage::not_struck(self.schedule, &seen.tally);
        if !report.is_clean() {
            seen.verdict = Verdict::Broken(report.to_string());
        } else if !not_struck.is_empty() {
            seen.verdict = Verdict::NotStruck(format!("armed, but never fired: {}", not_struck.join(", ")));
        }
        Ok(())
    }

    /// The logs of all processes, except those of notifications if the broker lost data: its inbox is in the same store.
    fn logs_with_intact_inbox(&self) -> impl Iterator<Item = String> {
        let has_lost = !self.shop.expected().before_loss.is_empty();
        let remembers = move |replica: &&Replica| !(has_lost && replica.name().starts_with("notifications"));
        self.shop.all_replicas().filter(remembers).map(|replica| replica.log_tail(usize::MAX))
    }

    /// Runs the checks on a shop that is not idle. The report shows what is lost, among work that is only late.
    async fn unfinished(&self) -> String {
        match self.shop.evidence_now().await {
            Ok(evidence) => {
                let record = self.shop.record().clone();
                let expected = self.shop.expected().clone();
                checker::check(&evidence, &record, &expected).to_string()
            }
            Err(error) => format!("the evidence cannot be read: {error:#}"),
        }
    }

    /// Waits for a fault's trigger, injects the fault, and returns when it has ended.
    async fn trigger(&self, event: &Event) -> Result<()> {
        let mut accepted = self.accepted.subscribe();
        let wanted = event.when.accepted;
        accepted.wait_for(|accepted| *accepted >= wanted).await?;
        // A minimised schedule may have fewer other faults than the trigger waits for.
        let others = event.when.healed.min(self.schedule.events.len() - 1);
        self.healed.subscribe().wait_for(|healed| *healed >= others).await?;
        hold(event.when.then_millis).await;
        let begun = self.begun.elapsed();
        if !event.what.is_timed() {
            self.disturb();
        }
        self.inject(&event.what).await.with_context(|| event.to_string())?;
        self.disturb();
        // An armed fail-point has not necessarily fired yet.
        if event.what.armed().is_none() {
            let fired = Fired {
                begun_millis: millis(begun),
                healed_millis: millis(self.begun.elapsed()),
                fault: event.what.to_string(),
            };
            self.fired.lock().unwrap_or_else(PoisonError::into_inner).push(fired);
        }
        self.healed.send_modify(|healed| *healed += 1);
        Ok(())
    }

    /// Takes the lock of one component.
    pub(super) async fn lock(&self, of: &str) -> tokio::sync::OwnedMutexGuard<()> {
        let lock =
            Arc::clone(self.locks.lock().unwrap_or_else(PoisonError::into_inner).entry(of.to_owned()).or_default());
        lock.lock_owned().await
    }
}

/// Sleeps for the duration of a fault. This is part of the schedule, not a wait for a condition.
pub(super) async fn hold(millis: u64) {
    sleep_until(Instant::now() + Duration::from_millis(millis)).await;
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The directory for the data of a failed run.
pub(super) fn kept_directory(bench: &Bench, schedule: &Schedule) -> PathBuf {
    PathBuf::from(bench.bed.directory).join(format!("seed-{}", schedule.seed))
}
