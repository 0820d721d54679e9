//! Tests a production installation from install to uninstall.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use sagamesh_testkit::{Smtp, wait};
use serde_json::Value;
use tokio::time::Instant;

use super::evidence::{count_events, each_once, has_captured, is_green, nothing_is_left};
use super::given::{self, query};
use super::page::Page;
use super::release::{NEXT, VERSION, with_next};
use super::runbooks;
use super::shell::{Running, Shell};

pub(super) const NAMESPACES: [&str; 2] = ["shop", "loyalty"];
/// `meshctl` on the node, which reaches the cluster's Services.
const MESHCTL: &str = "meshctl --project source --nats-url tls://nats.shop.svc:4222 --nats-ca keys/ca.crt";
const DOCTOR: &str = "kubectl --namespace shop exec deployment/shop-mesh-toolbox -- /app doctor";
/// The field of a server's `/varz` that changes with its users. The load time would also change on a reload of the same users.
const DIGEST: &str = "config_digest";
/// The field that changes on any reload. Certificates need it, because the digest covers only the names of their files.
const LOAD_TIME: &str = "config_load_time";
const REFUSED_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn run(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    given::databases(shell, &NAMESPACES).await?;
    let (smtp, smtp_url) = given::mail_server().await?;
    shell.run(&format!("export NOTIFICATIONS_SMTP_URL={smtp_url}\n{}", page.production[0])).await?;
    let info = shell.run("exec 3<> /dev/tcp/nats.shop.svc/4222; head -n 1 <&3").await?;
    ensure!(info.contains(r#""tls_required":true"#), "NATS takes clients without TLS: {info}");
    let deposit = "curl -sS -X POST -o /dev/null -w '%{http_code}' http://shop-payments.shop.svc/accounts";
    ensure!(shell.run(deposit).await? == "401", "payments opens accounts without a token");
    shell.passed("production: installed and tested; NATS requires TLS");

    let load = start_load(shell).await?;
    for block in &page.team {
        shell.run(block).await?;
    }
    shell.passed("production: the team's subscriber is installed");
    run_meshctl(shell, page).await?;
    upgrade_and_roll_back(shell, page).await?;
    rotate(shell, page).await?;
    renew(shell, page).await?;
    every_order_ends_once(shell, load, &smtp).await?;
    shell.until(DOCTOR, |findings| is_green(findings).is_ok() && findings.contains("service loyalty")).await?;
    nats_is_not_removed(shell).await?;
    a_refusal_fails_the_upgrade(shell, page).await?;
    uninstall(shell, page).await
}

async fn start_load(shell: &Shell) -> anyhow::Result<Running> {
    let urls =
        ["orders", "payments", "inventory"].map(|name| format!("--url {name}=http://shop-{name}.shop.svc")).join(" ");
    let flags = MESHCTL.trim_start_matches("meshctl ");
    let load = shell.start(&format!(
        r#"export PAYMENTS_API_TOKEN=$(cat keys/values/payments-env/*) INVENTORY_API_TOKEN=$(cat keys/values/inventory-env/*)
        exec "$STATE/shop" {flags} --nats-creds keys/operator.nk load --json --rate 2 --duration 3600 --timeout 180 \
          {urls} --mix confirmed=8,declined=1,out_of_stock=1"#
    ))?;
    shell
        .until(&query("orders", "select count(*) > 0 from orders where status = 'confirmed'"), |has| has.trim() == "t")
        .await?;
    Ok(load)
}

async fn run_meshctl(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [in_pod, forward, outside] = &page.meshctl;
    is_green(&shell.run(in_pod).await?)?;
    has_captured(shell, "orders.order_confirmed")?;
    let _forwarded = shell.forward(forward, &[4222, 8222]).await?;
    is_green(&shell.run(outside).await?)?;
    has_captured(shell, "orders.order_confirmed")?;
    // The working directory is in no project. Also run from the shop's, the team's and an unrelated one.
    let export = outside.lines().next().unwrap_or_default();
    for folder in ["source", "source/examples/loyalty", "source/examples/polyglot"] {
        is_green(&shell.run(&format!("{export}\ncd {folder}\nmeshctl doctor")).await?)?;
    }
    shell.passed("production: doctor is green and capture works, in the pod and outside, from any folder");
    runbooks::run(shell, export).await
}

async fn upgrade_and_roll_back(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [upgrade, _services, rollback] = &page.upgrade;
    let versions = r#"kubectl --namespace shop get pods --selector 'app.kubernetes.io/component in (serve,nats)' \
        --output 'jsonpath={.items[*].metadata.labels.app\.kubernetes\.io/version}'"#;
    let log = shell.start("kubectl --namespace shop logs nats-0 --container nats --follow")?;
    for (block, version) in [(&with_next(upgrade), NEXT), (rollback, VERSION)] {
        shell.run(block).await?;
        // Two pods of each of four services, and three servers.
        shell.until(versions, |found| found.split(' ').eq([version; 11])).await?;
        shell.passed(&format!("production: every service and NATS server runs {version}"));
    }
    let log = log.end().await?.out;
    ensure!(log.contains("Entering lame duck mode"), "a server was stopped without lame duck mode:\n{log}");
    Ok(())
}

/// Rotates a service's key. The page says to wait two minutes after each step; this waits for the step's effect instead.
async fn rotate(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let [add, switch, finish] = &page.rotation;
    let pods = "kubectl --namespace shop get pods --selector app.kubernetes.io/name=orders --no-headers \
        --output 'custom-columns=:metadata.uid,:status.containerStatuses[0].restartCount'";
    let before = shell.run(&format!("cp keys/orders.nk first.nk; {pods}")).await?;
    reloading(shell, DIGEST, add).await?;
    // The switch reorders the user's two keys. Its reload must not be taken for that of the last step.
    reloading(shell, DIGEST, switch).await?;
    let mounted =
        r#"cat "$STATE"/kubelet/pods/*/volumes/kubernetes.io~secret/*/nats.creds | grep -c -F -f keys/orders.nk"#;
    shell.until(mounted, |count| count.trim() == "2").await?;
    reloading(shell, DIGEST, finish).await?;
    let refused = shell.attempt(&format!("{MESHCTL} --nats-creds first.nk streams diff")).await?;
    ensure!(refused.err.contains("authorization violation"), "the old key still works: {}", refused.err);
    ensure!(shell.run(pods).await? == before, "a pod of orders was restarted");
    shell.passed("production: orders has a new key without a restart, and the old one is refused");
    Ok(())
}

/// Replaces one server after each step: its routes and its clients then connect with the files of that step.
async fn renew(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let pods = "kubectl --namespace shop get pods --selector app.kubernetes.io/component=serve --no-headers \
        --output 'custom-columns=:metadata.uid,:status.containerStatuses[0].restartCount'";
    let before = shell.run(&format!("cp keys/ca.crt first.crt; {pods}")).await?;
    // The number of certificates in each pod's copy of the CA file.
    let mounted = r#"for file in "$STATE"/kubelet/pods/*/volumes/kubernetes.io~secret/nats-credentials/ca.crt; do
        grep -c BEGIN "$file"; done | sort -u"#;
    for (server, (step, trusted)) in page.renewal.iter().zip(["2", "2", "1"]).enumerate() {
        reloading(shell, LOAD_TIME, step).await?;
        shell.until(mounted, |counts| counts.trim() == trusted).await?;
        shell.run(&format!("kubectl --namespace shop delete pod nats-{server}")).await?;
        let healthy = format!("curl -sS --fail-with-body http://nats-{server}.nats-headless.shop.svc:8222/healthz");
        shell.until(&healthy, |_| true).await?;
    }
    let refused = shell
        .attempt(&format!("{} --nats-creds keys/operator.nk streams diff", MESHCTL.replace("keys/ca.crt", "first.crt")))
        .await?;
    ensure!(refused.err.contains("certificate"), "the servers still present the old certificate: {}", refused.err);
    ensure!(shell.run(pods).await? == before, "a pod of a service was restarted");
    shell
        .until(DOCTOR, |findings| findings.lines().any(|line| line.starts_with("ok") && line.contains("routes")))
        .await?;
    let expiry = r#"nats_certificate_expiry_timestamp_seconds{certificate="server"}"#;
    shell.until("curl -sS http://shop-orders.shop.svc/metrics", |metrics| metrics.contains(expiry)).await?;
    shell.passed("production: NATS has new certificates, and no service was restarted");
    Ok(())
}

/// Runs a script that changes the users or the certificates, and waits until `field` has changed on every server.
async fn reloading(shell: &Shell, field: &str, script: &str) -> anyhow::Result<()> {
    let loaded = format!(
        r#"for server in 0 1 2; do
        curl -sS "http://nats-$server.nats-headless.shop.svc:8222/varz" | grep {field}; done"#
    );
    let before = shell.run(&loaded).await?;
    shell.run(script).await?;
    shell.until(&loaded, |now| now.lines().zip(before.lines()).all(|(now, before)| now != before)).await.map(drop)
}

/// `load` checks outcomes on the stream. Also check the databases and the mail server, which share no code with it.
async fn every_order_ends_once(shell: &Shell, load: Running, smtp: &Smtp) -> anyhow::Result<()> {
    load.interrupt();
    let ended = load.end().await?;
    let report: Value =
        serde_json::from_str(&ended.out).with_context(|| format!("load has no report: {}", ended.err))?;
    ensure!(ended.succeeded, "orders were refused, or did not end as they should: {report:#}");
    let count = |pointer: &str| report.pointer(pointer).and_then(Value::as_u64).unwrap_or_default();
    let accepted = count("/sent");
    let refunded = count("/ended/out_of_stock");
    let charged = count("/ended/confirmed") + refunded;
    for (database, sql, expected) in [
        ("orders", "select count(*), count(*) filter (where status <> 'pending') from orders".to_owned(), accepted),
        ("orders", count_events("order_(confirmed|cancelled)"), accepted),
        ("payments", count_events("payment_processed"), charged),
        ("payments", count_events("refund_issued"), refunded),
        ("loyalty", "select count(*), count(points) from award".to_owned(), charged),
    ] {
        each_once(shell, database, &sql, expected).await?;
    }
    let mailed = || async {
        let mails = smtp.mails().map_err(|error| error.to_string())?;
        let distinct = BTreeSet::from_iter(mails.iter().filter_map(|mail| mail.header("Message-ID"))).len();
        if distinct as u64 == accepted + refunded { Ok(()) } else { Err(format!("{distinct} mails")) }
    };
    wait::until("a mail for each end and each refund", Duration::from_secs(60), mailed).await?;
    shell.passed(&format!("production: each of {accepted} orders ended once, and no request was refused"));
    Ok(())
}

async fn nats_is_not_removed(shell: &Shell) -> anyhow::Result<()> {
    let upgrade = "helm upgrade shop shop-$version.tgz --namespace shop";
    for values in [
        "--values source/helm/examples/values-shop-existing-nats.yaml",
        "--reset-then-reuse-values --set mesh.enabled=false",
    ] {
        let ended = shell.attempt(&format!("{upgrade} {values}")).await?;
        ensure!(!ended.succeeded && ended.err.contains("would remove NATS"), "{values} was not refused: {}", ended.err);
    }
    let allowed = "--reset-then-reuse-values --set mesh.enabled=false,global.allowNatsRemoval=true --dry-run=server";
    shell.run(&format!("{upgrade} {allowed} > /dev/null")).await?;
    shell.passed("production: an upgrade that would remove NATS is refused, unless it is allowed");
    Ok(())
}

async fn a_refusal_fails_the_upgrade(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    let generations =
        "kubectl --namespace shop get deployments,statefulsets --output 'jsonpath={.items[*].metadata.generation}'";
    let before = shell.run(generations).await?;
    let begun = Instant::now();
    let upgrade = "helm upgrade shop shop-$version.tgz --namespace shop --reset-then-reuse-values --wait \
        --set mesh.provisioning.maxBytes=1024 2>&1";
    let ended = shell.attempt(upgrade).await?;
    let took = begun.elapsed();
    ensure!(
        !ended.succeeded && ended.out.contains("would be deleted at once"),
        "Helm hides the refusal:\n{}",
        ended.out
    );
    ensure!(took < REFUSED_WITHIN, "the upgrade took {took:?} to fail");
    ensure!(shell.run(generations).await? == before, "the refused upgrade changed a workload");
    shell.passed(&format!(
        "production: a refused declaration fails the upgrade after {} s, with the reason",
        took.as_secs()
    ));
    // The next upgrade must not reuse the refused value, and must remove the failed hook.
    shell.run(&page.upgrade[0]).await.map(drop)
}

async fn uninstall(shell: &Shell, page: &Page) -> anyhow::Result<()> {
    reloading(shell, DIGEST, "meshctl secrets revoke keys loyalty | kubectl apply --server-side --filename -").await?;
    let test = shell.attempt("helm test loyalty --namespace loyalty 2>&1").await?;
    ensure!(!test.succeeded && test.out.contains("authorization violation"), "a revoked user's test:\n{}", test.out);
    shell.run(&page.uninstall[0]).await?;
    nothing_is_left(shell, &NAMESPACES).await?;
    shell.passed("production: uninstalled; nothing is left, not even a failed test's pod");
    Ok(())
}
