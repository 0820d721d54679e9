//! `explore` passes sound flows that look like faults.

use serde_json::Value;

use super::{Incident, Language};

const SCHEMA: &str = "
    create table if not exists bike (id integer primary key, rider text, rides integer not null default 0);
    insert into bike values (1), (2) on conflict do nothing;
    create table if not exists permit (id integer primary key);
    create table if not exists stock (sku text primary key, items integer not null);";

#[tokio::test]
async fn a_pool_of_equal_items_a_waiting_period_and_the_fix_of_a_captured_oversell_pass() {
    let oversell = ("items - 1 where", "items - 0 where");
    let incident = Incident::start_with(Language::Python, "sound.py", SCHEMA, &[oversell]).await;
    let project = &incident.probe.project;
    incident.execute("insert into stock values ('mug', 1)").await;
    for (path, key, events) in [
        ("/rides/ride", "ride", "hired taken returned"),
        ("/permits/permit", "permit", "applied wait_over check_asked denied"),
        ("/orders/first/mug", "first", "placed confirmed"),
        ("/orders/second/mug", "second", "placed confirmed"),
    ] {
        incident.post(path, Value::Null).await;
        incident.until_published(key, events).await;
    }
    incident.capture("ride permit").await;
    project.expect(0, "explore flow.jsonl --races --strict").await.assert_printed("shared tables: probe/bike");

    incident.capture("first second").await;
    project.replace(&incident.source, oversell.1, oversell.0);
    project.expect(0, "replay flow.jsonl --update").await;
    project.expect(0, "explore flow.jsonl").await.assert_printed("after the earlier flows, on their rows");
}
