//! Mutation tests of the suite: each build that breaks one guarantee must be caught within thirty runs.

use anyhow::{Result, bail, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::driver::{self, Bench};
use crate::generate;
use crate::outcome::{Outcome, Verdict};
use crate::report;
use crate::schedule::{
    Action, Corruption, Event, Fault, Load, PoisonTarget, Process, Profile, Schedule, Service, Trigger,
};

/// A mutation that survives this many runs reveals a gap in the suite.
const RUNS_MAX: usize = 30;
/// The variable that selects the mutation in a build with the feature `broken`.
const VARIABLE: &str = "MESH_BROKEN";
/// The exit code when a mutation was not caught.
const NOT_CAUGHT: u8 = 9;
/// The seed of the schedules that target a mutation.
const SEEDS: u64 = 1 << 41;

/// The mutations of the runtime, by the names that the mutated build accepts.
const RUNTIME_MUTATIONS: [&str; 16] = [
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
    "no-fence",
];
/// The mutations of services. They are applied as SQL, so that the services' source contains none.
const SERVICE_MUTATIONS: [(&str, Service, &str); 2] = [
    ("refund-forgotten", Service::Payments, include_str!("mutations/refund_forgotten.sql")),
    ("stock-check-apart", Service::Inventory, include_str!("mutations/stock_check_apart.sql")),
];

/// Tests each mutation, `jobs` at a time. `bench` describes the shop with no mutation enabled.
pub(crate) async fn test(bench: &Bench, only: Option<&str>, profile: Profile, jobs: usize) -> Result<u8> {
    let of_the_runtime = RUNTIME_MUTATIONS.map(|mutation| {
        let environment = vec![(VARIABLE.to_owned(), mutation.to_owned())];
        (mutation, Bench { environment, ..bench.clone() })
    });
    let of_services = SERVICE_MUTATIONS
        .map(|(mutation, service, sql)| (mutation, Bench { sabotage: Some((service, sql)), ..bench.clone() }));
    let all: Vec<(&str, Bench)> = of_the_runtime.into_iter().chain(of_services).collect();
    let names = all.iter().map(|(mutation, _)| *mutation).collect::<Vec<_>>().join(", ");
    let chosen: Vec<_> = all.into_iter().filter(|(mutation, _)| only.is_none_or(|only| *mutation == only)).collect();
    if chosen.is_empty() {
        bail!("unknown mutation; the known ones are {names}");
    }
    let tests = stream::iter(chosen).map(async |(mutation, broken)| {
        let caught = caught(&broken, mutation, profile).await?;
        match &caught {
            Some((run, outcome)) => {
                passes_unbroken(bench, mutation, &outcome.schedule).await?;
                println!("{mutation}: caught by run {run}, {}", first_line(outcome));
            }
            None => println!("{mutation}: NOT CAUGHT in {RUNS_MAX} runs"),
        }
        anyhow::Ok(caught.is_some())
    });
    let caught: Vec<bool> = tests.buffer_unordered(jobs).try_collect().await?;
    Ok(if caught.contains(&false) { NOT_CAUGHT } else { 0 })
}

/// Runs schedules until one catches the mutation. Returns that run's number and outcome.
async fn caught(bench: &Bench, mutation: &str, profile: Profile) -> Result<Option<(usize, Outcome)>> {
    let random = (1..).map(|seed| generate::random(seed, profile));
    let schedules = targeted_schedules(mutation, profile).into_iter().chain(random).take(RUNS_MAX);
    for (run, schedule) in (1..).zip(schedules) {
        let outcome = driver::run(bench, &schedule).await;
        println!("  {mutation:<19} {}", report::line(&outcome));
        match outcome.verdict {
            Verdict::Broken(_) | Verdict::NotQuiet(_) => return Ok(Some((run, outcome))),
            Verdict::Harness(why) => bail!("{mutation}: {why}"),
            Verdict::Passed | Verdict::NotStruck(_) => {}
        }
    }
    Ok(None)
}

/// Repeats the schedule that caught a mutation, without the mutation. If it still fails, it caught only a slow machine or a
/// schedule that no shop can survive.
async fn passes_unbroken(bench: &Bench, mutation: &str, schedule: &Schedule) -> Result<()> {
    let outcome = driver::run(bench, schedule).await;
    println!("  {:<19} {}", "nothing is broken", report::line(&outcome));
    let why = outcome.verdict.why().unwrap_or_default();
    ensure!(outcome.passed(), "the run that caught {mutation} fails with nothing broken, too: {why}");
    Ok(())
}

fn first_line(outcome: &Outcome) -> String {
    let why = outcome.verdict.why().unwrap_or_default();
    // In the report, a failed check is followed by its violations.
    let mut lines = why.lines().skip_while(|line| !line.contains("BROKEN"));
    let found = [lines.next(), lines.next()].into_iter().flatten().map(str::trim).collect::<Vec<_>>().join(": ");
    if found.is_empty() { why.lines().next().unwrap_or_default().to_owned() } else { found }
}

/// The schedules that target a mutation. Random schedules follow them.
fn targeted_schedules(mutation: &str, profile: Profile) -> Vec<Schedule> {
    let at = |accepted, then_millis, what| Event { when: Trigger { then_millis, ..Trigger::after(accepted) }, what };
    let events = match mutation {
        // Transactions that commit after later ones; so many that some are overtaken by a later event of their own key.
        "cursor" => vec![at(5, 0, Fault::LateCommits { service: Service::Orders, commits: 30, delay_millis: 1_500 })],
        "no-republish" => vec![at(10, 0, Fault::StoreRolledBack { millis: 800 })],
        // A backlog with several events per key.
        "rows-shared" => vec![at(5, 0, Fault::BrokerKill { millis: 4_000 })],
        // No stream accepts an order's creation, and its cancellation follows.
        "key-not-held-back" | "unknown-is-sent" => vec![at(5, 0, Fault::FirstEventsRefused { millis: 3_000 })],
        // The response is lost, so that the client retries.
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
        // The process whose clock is hours ahead dies after it has written its leases.
        "own-clock" => {
            let process = Process::new(Service::Orders, 0);
            let clock = Fault::Clock { process, seconds: 7_200, millis: 6_000 };
            vec![at(0, 0, clock), at(1, 4_000, Fault::Kill { process })]
        }
        // The new stream reuses sequence numbers.
        "cursor-without-epoch" => vec![at(30, 0, Fault::StreamRecreated)],
        "redrive-by-stream" => vec![at(5, 0, Fault::Redriven)],
        // The other replica takes over orders whose first events the paused one has received.
        "no-fence" => vec![at(10, 0, Fault::Pause { process: Process::new(Service::Inventory, 0), millis: 8_000 })],
        "letters-dropped" => {
            vec![at(15, 0, Fault::Poison { heard_by: PoisonTarget::PaymentsAndInventory, how: Corruption::NoJson })]
        }
        // Twice during the ten attempts, kill every process that could count them in memory.
        "attempts-in-memory" => {
            let kill = |then_millis| at(5, then_millis, Fault::KillBoth { service: Service::Payments });
            vec![at(5, 0, Fault::Hopeless), kill(20_000), kill(45_000)]
        }
        _ => return Vec::new(),
    };
    let load = Load { orders: 80, clients: 10, per_second: 60 };
    vec![Schedule::aimed(SEEDS, format!("made for {mutation}"), profile, load, events)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_matches_the_mutations_in_the_patch() {
        let source = include_str!("../mutations.patch");
        for mutation in RUNTIME_MUTATIONS {
            assert!(source.contains(&format!("(\"{mutation}\", Break::")), "{mutation}");
        }
        assert_eq!(source.matches("\", Break::").count(), RUNTIME_MUTATIONS.len());
    }

    #[test]
    fn a_failure_is_summarised_in_one_line() {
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
        outcome.verdict = Verdict::NotQuiet("orders has 1 unsent events".to_owned());
        assert_eq!(first_line(&outcome), "orders has 1 unsent events");
    }
}
