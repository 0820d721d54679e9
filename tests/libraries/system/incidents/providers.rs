//! Incidents with a provider: its outages and its webhooks. And captures from which a replay cannot tell.

use serde_json::{Value, json};

use super::{Incident, Language, assert_reports};

const SCHEMA: &str = "
    create table if not exists orders (id text primary key, state text not null default 'open');
    create table if not exists price (sku text primary key, cents integer not null);
    create table if not exists offer (sku text primary key, cents integer not null);";

const PASS_THE_DEADLINES: &str = "update mesh.scheduled set due_at = now()";

#[tokio::test]
async fn an_outage_replays_with_its_dead_letter_or_its_redrive_and_missing_rows_are_not_blamed_on_the_code() {
    let incident = Incident::start(Language::Python, "bank.py", SCHEMA).await;
    let probe = &incident.probe;
    let project = &incident.probe.project;
    incident.execute("insert into price values ('mug', 900), ('pen', 200); insert into offer values ('hat', 50)").await;
    for order in ["dead", "redriven"] {
        project.write(&format!("library/away-{order}"), "");
        incident.post(&format!("/orders/{order}/mug"), Value::Null).await;
    }
    probe.until("select count(*) from mesh.dead_letter where state = 'dead'", 2).await;
    incident.execute(PASS_THE_DEADLINES).await;
    probe.until("select count(*) from mesh.dead_letter where reason = 'behind'", 2).await;
    for order in ["dead", "redriven"] {
        std::fs::remove_file(project.root.join(format!("library/away-{order}"))).unwrap();
    }
    project.expect(0, "dead redrive --service probe --key redriven --yes").await;
    probe.until("select count(*) from mesh.dead_letter where partition_key = 'redriven'", 0).await;
    for (order, sku) in [("plain", "mug"), ("repriced", "pen"), ("offered", "hat")] {
        incident.post(&format!("/orders/{order}/{sku}"), Value::Null).await;
        incident.until_published(order, "placed paid").await;
    }
    incident.execute("update price set cents = 250 where sku = 'pen'").await;

    incident.capture("dead redriven repriced offered").await;
    let report = incident.replay(4).await;
    assert_reports(&report, "dead", &[": the same", "dead letter (attempts_exhausted)", "parked (behind)"]);
    assert_reports(&report, "redriven", &[": the same", "probe.paid.v1"]);
    assert_reports(&report, "repriced", &[": cannot tell", "lacks the table price", "set `as_found=True`"]);
    let line = r#"service.capture("offer", keys={"sku": "sku"}, as_found=True)"#;
    assert_reports(&report, "offered", &[": cannot tell", "lacks the table offer", line]);

    // The mug's price has not changed, so the capture is complete.
    incident.capture("dead redriven plain").await;
    assert_reports(&incident.replay(0).await, "dead", &["the failure is reproduced"]);
    let fix = ("attempts=3", "attempts=3, give_up=cancel");
    let report = incident.replay_with(&[fix, ("price[0]", "price[0] + (id == 'plain')")]).await;
    for order in ["dead", "redriven"] {
        assert_reports(&report, order, &["subscriber charge", "probe.cancelled.v1"]);
    }
    assert_reports(&report, "plain", &["captured: 900\n  replayed: 901"]);
}

#[tokio::test]
async fn a_call_that_timed_out_and_webhooks_that_came_too_early_and_too_late_replay() {
    let incident = Incident::start(Language::TypeScript, "webhooks.ts", SCHEMA).await;
    let post = async |path: &str, id: &str| incident.post(path, json!({ "id": id })).await;
    post("/orders", "early").await;
    post("/orders", "late").await;
    incident.probe.until("select count(*) from mesh.scheduled", 2).await;
    incident.execute(PASS_THE_DEADLINES).await;
    for order in ["early", "late"] {
        incident.until_published(order, "placed requested due cancelled").await;
    }
    post("/paid", "late").await;
    for order in ["slow", "plain"] {
        post("/orders", order).await;
        incident.until_published(order, "placed requested").await;
        post("/paid", order).await;
    }

    incident.capture("early late slow").await;
    incident.replay(0).await;

    incident.capture("early late").await;
    let upsert =
        "insert into orders values ($1, 'paid') on conflict (id) do update set state = 'paid' where orders.state";
    let fixes = [
        ("update orders set state = 'paid' where id = $1 and state", upsert),
        ("tx.publish(Paid, { id });", "tx.publish(Paid, { id }); else tx.publish(Refunded, { id });"),
    ];
    let report = incident.replay_with(&fixes).await;
    assert_reports(&report, "early", &["captured: (not published)\n  replayed: probe.paid.v1"]);
    assert_reports(&report, "late", &["captured: (not published)\n  replayed: probe.refunded.v1"]);

    incident.capture("slow").await;
    let fix = ("attempts: 30", "attempts: 1, giveUp: (tx, { id }) => tx.publish(Cancelled, { id })");
    let report = incident.replay_with(&[fix]).await;
    assert_reports(&report, "slow", &["captured: probe.requested.v1\n  replayed: probe.cancelled.v1"]);
}
