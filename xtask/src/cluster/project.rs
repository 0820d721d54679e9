//! Installs the projects of two teams on one mesh. Trips arrive during an upgrade, a rollback and a refused deployment.

use std::fs::{self, File};
use std::io::Write;

use anyhow::{Context, ensure};

use super::evidence::{count_events, each_once, has_captured, is_green, nothing_has_failed, nothing_is_left};
use super::given;
use super::images::{REGISTRY, TEAM_NEXT, TEAM_TAG};
use super::page::Page;
use super::release::{NEXT, VERSION, with_next};
use super::repositories::{self, TRAVEL_SERVICES};
use super::shell::{Running, Shell};

pub(super) const NAMESPACES: [&str; 2] = ["travel", "reports"];
const MESHCTL: &str = "kubectl --namespace travel exec deployment/mesh-toolbox -- /app";
const REQUEST_TRIP: &str = r#"curl -sS --fail-with-body -H 'Content-Type: application/json' \
    -d '{"traveller": "Ada", "flight": "XY100", "seats": 1}' http://trips.travel.svc:3000/trips"#;
const OBSERVER: &str = r#"curl -sS --fail-with-body -H "Authorization: Bearer $(cat keys/values/observer-tokens/viewers)" \
    http://mesh-observer.travel.svc/api/v1"#;
/// Words that an installation of another project must not contain.
const SHOP_WORDS: [&str; 5] = ["shop", "orders", "payments", "inventory", "notifications"];

pub(super) async fn run(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    given::databases(shell, &NAMESPACES).await?;
    shell.run(r#"ln -s "$STATE/travel" "$STATE/reports" ."#).await?;
    install_travel(shell, page).await?;
    install_reports(shell, page).await?;
    a_flow_crosses_both(shell).await?;
    inspect(shell, page).await?;

    // It prints a line for each trip, and fails at the first request that is not accepted.
    let load = shell.start(&format!("until [ -e stop ]; do {REQUEST_TRIP} > /dev/null; echo; sleep 1; done"))?;
    upgrade_and_roll_back(shell, page).await?;
    a_breaking_change_is_refused(shell, page).await?;
    a_flow_crosses_both(shell).await?;
    every_trip_counts_once(shell, load).await?;

    shell.run(&page.uninstall[0]).await?;
    expire_jobs_of_trips(shell).await?;
    nothing_is_left(shell, &NAMESPACES).await?;
    shell.passed("project: uninstalled after a refusal, and nothing is left once the Jobs have expired");
    Ok(())
}

/// Stands in for a day's wait: sets each time to live to zero, and waits until Kubernetes has removed the Jobs. A Job without one stays.
async fn expire_jobs_of_trips(shell: &Shell) -> anyhow::Result<()> {
    let jobs = "kubectl --namespace travel get jobs --selector app.kubernetes.io/instance=trips";
    let shorten = format!(
        r#"{jobs} --output 'jsonpath={{.items[?(@.spec.ttlSecondsAfterFinished)].metadata.name}}' \
        | xargs kubectl --namespace travel patch job --patch '{{"spec": {{"ttlSecondsAfterFinished": 0}}}}'"#
    );
    shell.run(&shorten).await?;
    shell.until(jobs, str::is_empty).await.map(drop)
}

/// With the default replicas and requests, the pods do not fit on a node with two cores.
fn shrink(shell: &Shell, project: &str, service: &str) -> anyhow::Result<()> {
    let mut values =
        File::options().append(true).open(shell.desk.join(format!("{project}/helm/values/{service}.yaml")))?;
    let resources = "resources: { requests: { cpu: 50m } }";
    Ok(writeln!(values, "replicaCount: 1\n{resources}\nrelay: {{ {resources} }}")?)
}

async fn install_travel(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [_docker_build, mesh, services] = &page.project;
    TRAVEL_SERVICES.iter().try_for_each(|service| shrink(shell, "travel", service))?;
    shell.run(mesh).await?;
    shell.run(services).await?;
    nothing_has_failed(shell, "travel").await?;
    has_images(shell, "trips", VERSION, TEAM_TAG).await?;
    let unsigned = "curl -sS --output /dev/null --write-out '%{http_code}' -H 'Content-Type: application/cloudevents+json' \
                    -d '{}' http://hotels.travel.svc:3000/mesh/subscribers/book-hotel";
    shell.until(unsigned, |status| status == "401").await?;
    shell.passed("project: the Python services run beside the sidecar's image, and refuse an unsigned event");
    Ok(())
}

async fn install_reports(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [admit, install] = &page.team;
    shell.run(admit).await?;
    repositories::write_reports(shell).await?;
    // The service now has its first subscriber and its first event.
    shell.run(admit).await?;
    shrink(shell, "reports", "reports")?;
    shell.run(install).await?;
    shell.run("helm test reports --namespace reports").await?;
    nothing_has_failed(shell, "reports").await?;
    shell.passed("project: the TypeScript team has pulled the contracts from the mesh, and installed its subscriber");
    Ok(())
}

async fn has_images(shell: &Shell, service: &str, sidecar_tag: &str, own_tag: &str) -> anyhow::Result<()> {
    let images = "jsonpath={.spec.template.spec.containers[*].image}";
    let found = shell.run(&format!("kubectl --namespace travel get deployment/{service} --output '{images}'")).await?;
    let expected = format!("{REGISTRY}/event-mesh/sidecar:{sidecar_tag} {REGISTRY}/travel/{service}:{own_tag}");
    ensure!(found == expected, "{service} runs {found}, not {expected}");
    Ok(())
}

async fn a_flow_crosses_both(shell: &Shell) -> anyhow::Result<()> {
    let trip = shell.json(REQUEST_TRIP).await?;
    let id = trip["trip_id"].as_str().with_context(|| format!("no trip in {trip}"))?;
    let events = ["trips.trip_requested", "hotels.hotel_booked", "reports.trip_counted"];
    // The first line of a capture is its header.
    let capture = format!("{MESHCTL} capture {id} --output - | tail -n +2");
    shell.until(&capture, |flow| events.iter().all(|event| flow.contains(event))).await?;
    shell.passed("project: the flow of a new trip has events of both teams");
    Ok(())
}

async fn inspect(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let mut seen = shell.until(&format!("{OBSERVER}/flows"), |flows| flows.contains(r#""completed""#)).await?;
    seen += &shell
        .until(&format!("{OBSERVER}/graph"), |graph| graph.contains("flights") && graph.contains("reports"))
        .await?;
    seen += &until_green(shell).await?;
    let [in_pod, forward, outside] = &page.meshctl;
    let _forwarded = shell.forward(forward, &[4222, 8222]).await?;
    for block in [in_pod, outside] {
        is_green(&shell.run(block).await?)?;
        let captured = has_captured(shell, "trips.trip_confirmed")?;
        ensure!(!captured.contains(r#""Ada"#), "the capture has a personal field in the clear");
    }
    seen += &shell.run(&format!("{MESHCTL} graph 2>&1; {MESHCTL} streams diff 2>&1")).await?;
    for look in ["get all,configmaps,networkpolicies --output yaml", "get secrets", "logs deployment/mesh-observer"] {
        seen += &shell.run(&format!("kubectl --namespace travel {look}")).await?;
    }
    for line in seen.lines() {
        ensure!(!SHOP_WORDS.iter().any(|word| line.contains(word)), "a trace of the shop: {line}");
    }
    shell.passed("project: the observer shows the trip; doctor is green; there is no trace of the shop");
    Ok(())
}

async fn until_green(shell: &Shell) -> anyhow::Result<String> {
    shell.until(&format!("{MESHCTL} doctor --probe 2>&1"), |findings| is_green(findings).is_ok()).await
}

async fn upgrade_and_roll_back(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [mesh, services, rollback] = &page.upgrade;
    shell.run(&with_next(mesh)).await?;
    // Helm has to upgrade and roll back a release whose Job is gone.
    expire_jobs_of_trips(shell).await?;
    shell.run(&with_next(services)).await?;
    has_images(shell, "trips", NEXT, TEAM_NEXT).await?;
    expire_jobs_of_trips(shell).await?;
    shell.run(rollback).await?;
    has_images(shell, "trips", VERSION, TEAM_TAG).await?;
    has_images(shell, "flights", NEXT, TEAM_NEXT).await?;
    shell.run("kubectl --namespace reports rollout restart deployment/reports").await?;
    shell.run("kubectl --namespace reports rollout status deployment/reports --timeout=5m").await?;
    shell.passed("project: upgraded; one service is rolled back, and the other team's is restarted");
    Ok(())
}

/// The team `travel` renames a field in all of its code. Only the mesh knows that `reports` reads it.
async fn a_breaking_change_is_refused(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let rename = "cd travel
        sed -i 's/traveller/guest/' events.py services/trips.py mesh.toml
        meshctl sync --redraft trips.trip_requested";
    shell.run(rename).await?;
    let upgrade = shell.attempt(&with_next(&page.upgrade[1])).await?;
    ensure!(!upgrade.succeeded, "a change that breaks reports was deployed");
    let log = shell.run("kubectl --namespace travel logs job/trips-apply").await?;
    for word in ["count-trip", "traveller", "override"] {
        ensure!(log.contains(word), "the refusal does not name {word}:\n{log}");
    }
    has_images(shell, "trips", VERSION, TEAM_TAG).await?;
    shell.passed("project: a change that breaks the other team is refused, with the subscriber and the field");
    Ok(())
}

async fn every_trip_counts_once(shell: &Shell, load: Running) -> anyhow::Result<()> {
    fs::write(shell.desk.join("stop"), "")?;
    let ended = load.end().await?;
    ensure!(ended.succeeded, "a request for a trip has failed: {}", ended.err);
    // Each call of `a_flow_crosses_both` has requested one more.
    let trips = ended.out.lines().count() + 2;
    for (database, sql) in [
        ("trips", count_events("trip_(confirmed|cancelled)")),
        ("reports", count_events("trip_counted")),
        ("reports", "select count(*), count(distinct trip_id) from trip where traveller = 'Ada'".to_owned()),
    ] {
        each_once(shell, database, &sql, trips as u64).await?;
    }
    until_green(shell).await?;
    shell.passed(&format!("project: each of {trips} trips ended once and was counted once, and no request failed"));
    Ok(())
}
