//! Tries a project, and installs the projects of two teams on one mesh. Trips arrive during an upgrade, a rollback, and deployments
//! that fail or are refused.

use std::fs::{self, File};
use std::io::Write;

use anyhow::{Context, ensure};

use super::evidence::{count_events, each_once, has_captured, is_green, nothing_has_failed, nothing_is_left};
use super::images::{REGISTRY, TEAM_NEXT, TEAM_TAG};
use super::page::Page;
use super::release::{self, NEXT, VERSION, with_next};
use super::repositories;
use super::shell::{Running, Shell};
use super::travel::{MESHCTL, UPGRADE_TRIPS};
use super::{failures, given, parent};

pub(super) const NAMESPACES: [&str; 2] = ["travel", "reports"];
pub(super) const REQUEST_TRIP: &str = r#"curl -sS --fail-with-body -H 'Content-Type: application/json' \
    -d '{"traveller": "Ada", "flight": "XY100", "seats": 1}' http://trips.travel.svc:3000/trips"#;
const OBSERVER: &str = r#"curl -sS --fail-with-body -H "Authorization: Bearer $(cat keys/values/observer-tokens/viewers)" \
    http://mesh-observer.travel.svc/api/v1"#;
/// Words that an installation of another project must not contain.
const SHOP_WORDS: [&str; 5] = ["shop", "orders", "payments", "inventory", "notifications"];

pub(super) async fn run(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    given::databases(shell, &NAMESPACES).await?;
    shell.run(r#"cp -a "$STATE/travel" .; ln -s "$STATE/reports" ."#).await?;
    trial(shell, page).await?;
    install_travel(shell, page).await?;
    install_reports(shell, page).await?;
    a_flow_crosses_both(shell).await?;
    inspect(shell, page).await?;

    // It prints a line for each trip, and fails at the first request that is not accepted.
    let load = shell.start(&format!("until [ -e stop ]; do {REQUEST_TRIP} > /dev/null; echo; sleep 1; done"))?;
    upgrade_and_roll_back(shell, page).await?;
    failures::add_a_subscriber(shell).await?;
    for mistake in failures::OTHER_MISTAKES {
        failures::nothing_is_declared(shell, mistake).await?;
    }
    a_breaking_change_is_refused(shell, page).await?;
    a_flow_crosses_both(shell).await?;
    every_trip_counts_once(shell, load).await?;

    parent::a_refused_build_does_not_serve(shell).await?;
    parent::a_reinstall_applies_again(shell).await?;

    shell.run(&page.uninstall[0]).await?;
    expire_jobs(shell, "travel", "trips").await?;
    expire_jobs(shell, "reports", "reports").await?;
    nothing_is_left(shell, &NAMESPACES).await?;
    shell.passed("project: uninstalled after a refusal, and nothing is left once the Jobs have expired");
    Ok(())
}

/// Stands in for a day's wait: ends each Job's deadline and time to live, and waits until Kubernetes has removed the Jobs. A Job
/// without a time to live stays.
async fn expire_jobs(shell: &Shell, namespace: &str, release: &str) -> anyhow::Result<()> {
    let jobs = format!("kubectl --namespace {namespace} get jobs --selector app.kubernetes.io/instance={release}");
    let shorten = format!(
        r#"{jobs} --output 'jsonpath={{.items[?(@.spec.ttlSecondsAfterFinished)].metadata.name}}' \
        | xargs kubectl --namespace {namespace} patch job --patch '{{"spec": {{"activeDeadlineSeconds": 1, "ttlSecondsAfterFinished": 0}}}}'"#
    );
    shell.run(&shorten).await?;
    shell.until(&jobs, str::is_empty).await.map(drop)
}

/// With the default replicas and requests, the pods do not fit on a node with two cores.
pub(super) fn shrink(shell: &Shell, file: &str) -> anyhow::Result<()> {
    let mut values = File::options().append(true).open(shell.desk.join(file))?;
    let resources = "resources: { requests: { cpu: 50m } }";
    Ok(writeln!(values, "replicaCount: 1\n{resources}\nrelay: {{ {resources} }}")?)
}

async fn trial(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [install, forward, request, remove] = &page.project_trial;
    release::copy_images(shell, install).await?;
    nothing_has_failed(shell, "travel").await?;
    let forwarded = shell.forward(forward, &[3000]).await?;
    shell.until(request, |flows| flows.contains(" completed ")).await?;
    is_green(&shell.run("kubectl --namespace travel exec deployment/travel-mesh-toolbox -- /app doctor").await?)?;
    drop(forwarded);
    shell.run(remove).await?;
    shell.until("kubectl --namespace travel get all,persistentvolumeclaims --output name", str::is_empty).await?;
    shell.passed("project: tried with one release and no Secret; a trip is completed, and nothing is left");
    Ok(())
}

async fn install_travel(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [_docker_build, mesh, settings, services] = &page.project;
    shell.run(mesh).await?;
    shell.run(settings).await?;
    shrink(shell, "travel/helm/production.yaml")?;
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
    shrink(shell, "reports/helm/values/reports.yaml")?;
    shell.run(install).await?;
    shell.run("helm test reports --namespace reports").await?;
    nothing_has_failed(shell, "reports").await?;
    shell.passed("project: the TypeScript team has pulled the contracts from the mesh, and installed its subscriber");
    Ok(())
}

async fn has_images(shell: &Shell, service: &str, sidecar_tag: &str, own_tag: &str) -> anyhow::Result<()> {
    let images = "jsonpath={.spec.template.spec.containers[*].image}";
    let found = shell.run(&format!("kubectl --namespace travel get deployment/{service} --output '{images}'")).await?;
    let expected = format!("{REGISTRY}/sagamesh/sidecar:{sidecar_tag} {REGISTRY}/travel/{service}:{own_tag}");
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

pub(super) async fn until_green(shell: &Shell) -> anyhow::Result<String> {
    shell.until(&format!("{MESHCTL} doctor --probe 2>&1"), |findings| is_green(findings).is_ok()).await
}

async fn upgrade_and_roll_back(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [mesh, services, rollback] = &page.upgrade;
    shell.run(&with_next(mesh)).await?;
    // Helm has to upgrade and roll back a release whose Job is gone.
    expire_jobs(shell, "travel", "trips").await?;
    shell.run(&with_next(services)).await?;
    has_images(shell, "trips", NEXT, TEAM_NEXT).await?;
    expire_jobs(shell, "travel", "trips").await?;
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
    let upgrade = shell.attempt(&format!("{UPGRADE_TRIPS} --atomic")).await?;
    ensure!(!upgrade.succeeded, "a change that breaks reports was deployed");
    let log = shell.run("kubectl --namespace travel logs job/trips-check").await?;
    for word in ["count-trip", "traveller", "override"] {
        ensure!(log.contains(word), "the refusal does not name {word}:\n{log}");
    }
    shell.passed("project: a change that breaks the other team is refused, with the subscriber and the field");
    // After `--atomic`, the previous revision is the refused one.
    ensure!(!shell.attempt("helm rollback trips --namespace travel").await?.succeeded, "a rollback has deployed it");
    let status = || async {
        anyhow::Ok(shell.json("helm status trips --namespace travel --output json").await?["info"]["status"].take())
    };
    let stuck = status().await?;
    shell.run(&page.upgrade[2]).await?;
    ensure!(status().await? == "deployed", "the page's rollback does not lead out of {stuck}");
    has_images(shell, "trips", VERSION, TEAM_TAG).await?;
    shell.passed(&format!("project: a rollback to it leaves the release {stuck}, and the page's commands lead out"));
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
