//! Whether the suite notices: builds that break one promise each have to be caught within thirty runs.

use anyhow::{Result, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::driver::{self, Bench};
use crate::generate;
use crate::outcome::{Outcome, Verdict};
use crate::report;
use crate::schedule::{Action, Event, Fault, Hearer, Load, Process, Profile, Schedule, Service, Spoilt, Trigger};

/// A promise that is not caught within so many runs is not looked after.
const RUNS_MAX: usize = 30;
/// The variable that names the promise to a build with the feature `broken`.
const VARIABLE: &str = "MESH_BROKEN";
/// Exit code when a broken promise was not noticed.
const TOOTHLESS: u8 = 9;
/// Seeds of the schedules that are made for a promise.
const SEEDS: u64 = 1 << 41;

/// The promises of the runtime by the names that a broken build knows.
const OF_THE_RUNTIME: [&str; 15] = [
    "no-inbox",
    "ack-before-commit",
    "mark-before-publish",
    "unknown-is-sent",
    "key-not-held-back",
    "rows-shared",
    "cursor",
    "no-republish",
    "inbox-by-sequence",
    "key-ignored",
    "own-clock",
    "letters-dropped",
    "attempts-in-memory",
    "cursor-without-epoch",
    "redrive-by-stream",
];
/// Promises of services. They are broken in the database, so that nothing of it is in the source of a service.
const OF_SERVICES: [(&str, Service, &str); 2] = [
    ("refund-forgotten", Service::Payments, include_str!("teeth/refund_forgotten.sql")),
    ("stock-check-apart", Service::Inventory, include_str!("teeth/stock_check_apart.sql")),
];

/// Breaks each promise, some at the same time. `bench` is a shop in which none is broken.
pub(crate) async fn test(bench: &Bench, only: Option<&str>, profile: Profile, jobs: usize) -> Result<u8> {
    let of_the_runtime = OF_THE_RUNTIME.map(|promise| {
        let environment = vec![(VARIABLE.to_owned(), promise.to_owned())];
        (promise, Bench { environment, ..bench.clone() })
    });
    let of_services =
        OF_SERVICES.map(|(promise, service, sql)| (promise, Bench { sabotage: Some((service, sql)), ..bench.clone() }));
    let all: Vec<(&str, Bench)> = of_the_runtime.into_iter().chain(of_services).collect();
    let names = all.iter().map(|(promise, _)| *promise).collect::<Vec<_>>().join(", ");
    let chosen: Vec<_> = all.into_iter().filter(|(promise, _)| only.is_none_or(|only| *promise == only)).collect();
    if chosen.is_empty() {
        bail!("there are {names}");
    }
    let tests = stream::iter(chosen).map(async |(promise, broken)| {
        let caught = caught(&broken, promise, profile).await?;
        match &caught {
            Some((run, outcome)) => {
                passes_unbroken(bench, promise, &outcome.schedule).await?;
                println!("{promise}: caught by run {run}, {}", first_line(outcome));
            }
            None => println!("{promise}: NOT CAUGHT in {RUNS_MAX} runs"),
        }
        anyhow::Ok(caught.is_some())
    });
    let caught: Vec<bool> = tests.buffer_unordered(jobs).try_collect().await?;
    Ok(if caught.contains(&false) { TOOTHLESS } else { 0 })
}

/// The first run that finds something wrong.
async fn caught(bench: &Bench, promise: &str, profile: Profile) -> Result<Option<(usize, Outcome)>> {
    let random = (1..).map(|seed| generate::random(seed, profile));
    let schedules = made_for(promise, profile).into_iter().chain(random).take(RUNS_MAX);
    for (run, schedule) in (1..).zip(schedules) {
        let outcome = driver::run(bench, &schedule).await;
        println!("  {promise:<19} {}", report::line(&outcome));
        match outcome.verdict {
            Verdict::Broken(_) | Verdict::NotQuiet(_) => return Ok(Some((run, outcome))),
            Verdict::Harness(why) => bail!("{promise}: {why}"),
            Verdict::Passed | Verdict::NotStruck(_) => {}
        }
    }
    Ok(None)
}

/// The run that caught a promise, once more with nothing broken: what fails then as well has caught nothing but a slow
/// machine, or a schedule that no shop can stand.
async fn passes_unbroken(bench: &Bench, promise: &str, schedule: &Schedule) -> Result<()> {
    let outcome = driver::run(bench, schedule).await;
    println!("  {:<19} {}", "nothing is broken", report::line(&outcome));
    let why = outcome.verdict.why().unwrap_or_default();
    ensure!(outcome.passed(), "the run that caught {promise} fails with nothing broken, too: {why}");
    Ok(())
}

fn first_line(outcome: &Outcome) -> String {
    let why = outcome.verdict.why().unwrap_or_default();
    // A check that found something is followed by what it found.
    let mut lines = why.lines().skip_while(|line| !line.contains("BROKEN"));
    let found = [lines.next(), lines.next()].into_iter().flatten().map(str::trim).collect::<Vec<_>>().join(": ");
    if found.is_empty() { why.lines().next().unwrap_or_default().to_owned() } else { found }
}

/// Schedules that aim at a promise. The random ones after them aim at nothing.
fn made_for(promise: &str, profile: Profile) -> Vec<Schedule> {
    let at = |accepted, then_millis, what| Event { when: Trigger { then_millis, ..Trigger::after(accepted) }, what };
    let events = match promise {
        // Rows of a transaction that is committed late, behind later ones of its neighbours; so many that some have a later
        // fact of their own key.
        "cursor" => vec![at(5, 0, Fault::LateCommits { service: Service::Orders, commits: 30, delay_millis: 1_500 })],
        "no-republish" => vec![at(10, 0, Fault::StoreRolledBack { millis: 800 })],
        // A backlog that holds several facts of a key.
        "rows-shared" => vec![at(5, 0, Fault::BrokerKill { millis: 4_000 })],
        // No stream answers for the creation of an order, and its cancellation follows.
        "key-not-held-back" | "unknown-is-sent" => vec![at(5, 0, Fault::FirstFactsRefused { millis: 3_000 })],
        // A reply that does not arrive, so that its request comes again.
        "key-ignored" => {
            let point = "api.after_commit_before_reply".to_owned();
            let kill = |replica| Fault::FailPoint {
                process: Process::new(Service::Orders, replica),
                point: point.clone(),
                hit: 4,
                action: Action::Kill,
            };
            vec![at(0, 0, kill(0)), at(0, 0, kill(1))]
        }
        // Whoever is hours ahead dies after it has written its leases.
        "own-clock" => {
            let process = Process::new(Service::Orders, 0);
            let clock = Fault::Clock { process, seconds: 7_200, millis: 6_000 };
            vec![at(0, 0, clock), at(1, 4_000, Fault::Kill { process })]
        }
        // Numbers that the new stream gives again.
        "cursor-without-epoch" => vec![at(30, 0, Fault::StreamRecreated)],
        "redrive-by-stream" => vec![at(5, 0, Fault::Redriven)],
        "letters-dropped" => {
            vec![at(15, 0, Fault::Poison { heard_by: Hearer::PaymentsAndInventory, how: Spoilt::NoJson })]
        }
        // After some of the ten tries nobody is left who remembers them, twice.
        "attempts-in-memory" => {
            let kill = |then_millis| at(5, then_millis, Fault::KillBoth { service: Service::Payments });
            vec![at(5, 0, Fault::Hopeless), kill(20_000), kill(45_000)]
        }
        _ => return Vec::new(),
    };
    let load = Load { orders: 80, clients: 10, per_second: 60 };
    vec![Schedule::aimed(SEEDS, format!("made for {promise}"), profile, load, events)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_promise_can_be_broken_by_its_name() {
        let source = include_str!("../mutations.patch");
        for promise in OF_THE_RUNTIME {
            assert!(source.contains(&format!("(\"{promise}\", Break::")), "{promise}");
        }
        assert_eq!(source.matches("\", Break::").count(), OF_THE_RUNTIME.len());
    }

    #[test]
    fn what_was_found_is_said_in_one_line() {
        let report = "money        ok      3 looked at\nstock        BROKEN  2 looked at\n    2 are gone\n";
        let mut outcome = Outcome {
            schedule: generate::random(1, Profile::Small),
            verdict: Verdict::Broken(report.to_owned()),
            servers: String::new(),
            fired: Vec::new(),
            looked: Vec::new(),
            tally: crate::outcome::Tally::default(),
            recovery_millis: None,
            took_millis: 0,
            kept: None,
            smallest: None,
        };
        assert_eq!(first_line(&outcome), "stock        BROKEN  2 looked at: 2 are gone");
        outcome.verdict = Verdict::NotQuiet("orders has 1 unsent facts".to_owned());
        assert_eq!(first_line(&outcome), "orders has 1 unsent facts");
    }
}
