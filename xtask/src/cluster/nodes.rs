//! Installs the project `travel` on three nodes, and takes nodes and deployments away while trips arrive.

use std::fs;

use anyhow::ensure;

use super::evidence::{count_events, each_once};
use super::failures::{self, MISTYPED_TAG};
use super::given::{self, query};
use super::page::Page;
use super::project::{REQUEST_TRIP, until_green};
use super::shell::Shell;
use super::worker::Worker;

const TRIP_ENDS: &str = "trip_(confirmed|cancelled)";
const READY: &str =
    "kubectl --namespace travel rollout status statefulset/nats deployment/{trips,flights,hotels} --timeout=5m";

pub(super) async fn run(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    given::databases(shell, &["travel"]).await?;
    given::emptied(shell, &["trips", "flights", "hotels", "observer"]).await?;
    let [drained, isolated, _third] = &Worker::three(shell).await?;
    shell.run(r#"cp -a "$STATE/travel" ."#).await?;
    for block in &page.project[1..] {
        shell.run(block).await?;
    }
    is_spread(shell).await?;
    shell.passed("nodes: installed on three nodes, with a NATS server on each and no two replicas on one");

    // The client repeats a request under its key until it has an answer, and then prints a line.
    let load = shell.start(&format!(
        "until [ -e stop ]; do
          key=$(cat /proc/sys/kernel/random/uuid)
          until {REQUEST_TRIP} --max-time 2 -H \"Idempotency-Key: $key\" > /dev/null; do sleep 0.2; done
          echo; sleep 0.4
        done"
    ))?;
    more_trips_end(shell).await?;
    let mut phases = vec![("a node is drained", now(shell).await?)];
    drain(shell, drained).await?;
    phases.push(("a node is cut off", now(shell).await?));
    cut_off(shell, isolated).await?;
    phases.push(("an upgrade has a mistyped tag", now(shell).await?));
    failures::add_a_subscriber(shell).await?;
    failures::nothing_is_declared(shell, MISTYPED_TAG).await?;
    more_trips_end(shell).await?;
    phases.push(("a rollout stalls until it is rolled back", now(shell).await?));
    failures::a_stalled_rollout_is_noticed(shell, &page.upgrade[2]).await?;
    more_trips_end(shell).await?;

    fs::write(shell.desk.join("stop"), "")?;
    let trips = load.end().await?.out.lines().count() as u64;
    for (database, events) in
        [("trips", "trip_requested"), ("trips", TRIP_ENDS), ("flights", "flight_(booked|refused)")]
    {
        each_once(shell, database, &count_events(events), trips).await?;
    }
    until_green(shell).await?;
    shell.passed(&format!("nodes: each of {trips} requests began one trip, and each trip ended once"));
    phases.push(("", now(shell).await?));
    for ((phase, from), (_, to)) in phases.iter().zip(&phases[1..]) {
        shell.passed(&format!("nodes: while {phase}, {}", pauses(shell, from, to).await?));
    }
    Ok(())
}

async fn is_spread(shell: &Shell) -> anyhow::Result<()> {
    let nodes = "--output 'jsonpath={range .items[*]}{.spec.nodeName}{\"\\n\"}{end}' | sort -u | wc -l";
    for (selector, expected) in
        [("component=nats", "3"), ("name=trips", "2"), ("name=flights", "2"), ("name=hotels", "2")]
    {
        let running = "--field-selector status.phase=Running";
        let pods =
            format!("kubectl --namespace travel get pods {running} --selector app.kubernetes.io/{selector} {nodes}");
        shell.until(&pods, |found| found.trim() == expected).await?;
    }
    Ok(())
}

/// The node comes back before the next one fails, because two of the three NATS servers have to run.
async fn drain(shell: &Shell, Worker { name, .. }: &Worker) -> anyhow::Result<()> {
    shell.run(&format!("kubectl drain {name} --delete-emptydir-data --timeout=5m")).await?;
    more_trips_end(shell).await?;
    shell.run(&format!("kubectl uncordon {name}\n{READY}")).await?;
    until_green(shell).await?;
    shell.passed(&format!("nodes: trips went on while {name} was drained"));
    Ok(())
}

async fn cut_off(shell: &Shell, worker: &Worker) -> anyhow::Result<()> {
    let name = &worker.name;
    let on_it = format!("--field-selector spec.nodeName={name} --selector app.kubernetes.io/component=serve");
    let replicas =
        shell.run(&format!("kubectl --namespace travel get pods {on_it} --output name")).await?.lines().count();
    ensure!(replicas > 0, "{name} runs no service, so its loss would show nothing");
    worker.cut_off(shell).await?;
    shell.run(&format!("kubectl wait --for=condition=Ready=Unknown node/{name} --timeout=3m")).await?;
    // Every trip that was under way has to end while the node is still away.
    let unfinished = format!(
        "select count(*) from mesh.outbox_events begun where event_type ~ 'trip_requested' and created_at < '{}' and not exists \
         (select from mesh.outbox_events where aggregate_id = begun.aggregate_id and event_type ~ '{TRIP_ENDS}')",
        now(shell).await?
    );
    shell.until(&query("trips", &unfinished), |count| count.trim() == "0").await?;
    more_trips_end(shell).await?;
    worker.reconnect(shell).await?;
    shell.run(&format!("kubectl wait --for=condition=Ready node/{name} --timeout=3m\n{READY}")).await?;
    until_green(shell).await?;
    shell.passed(&format!("nodes: trips went on while {name} was cut off, with {replicas} replicas and a NATS server"));
    Ok(())
}

async fn more_trips_end(shell: &Shell) -> anyhow::Result<()> {
    let since = now(shell).await?;
    let ended = format!(
        "select count(*) >= 20 from mesh.outbox_events where event_type ~ '{TRIP_ENDS}' and created_at > '{since}'"
    );
    shell.until(&query("trips", &ended), |has| has.trim() == "t").await.map(drop)
}

async fn now(shell: &Shell) -> anyhow::Result<String> {
    Ok(shell.run(&query("trips", "select now()")).await?.trim().to_owned())
}

/// The longest time without an end of a trip, and the longest trip, of those that ended in a period.
async fn pauses(shell: &Shell, from: &str, to: &str) -> anyhow::Result<String> {
    let longest = |spans: &str| {
        format!(
            "(select round(extract(epoch from max(ended - begun)), 1) from {spans} where ended between '{from}' and '{to}')"
        )
    };
    let sql = format!(
        "with trips as (select min(created_at) as begun, max(created_at) as ended from mesh.outbox_events \
           where event_type ~ 'trip_requested|{TRIP_ENDS}' group by aggregate_id), \
         gaps as (select lag(ended) over (order by ended) as begun, ended from trips) \
         select format('no trip ended for at most %s s, and the longest took %s s', {}, {})",
        longest("gaps"),
        longest("trips"),
    );
    Ok(shell.run(&query("trips", &sql)).await?.trim().to_owned())
}
