//! Tests flows with more messages than the observer reads at a time.

use std::collections::BTreeSet;

use envelope::{Timestamp, ids};
use flows::{Kinds, Outline, RecordedEvent, Timeline};
use reqwest::Method;
use rig::checkout;
use rig::observer::{Api, TOKENS, reply};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::{Bare, Event, each, meshctl};

const KEY: &str = "long";
const SECRET: &str = "kim@example.org";

/// An order that began ten minutes ago, and 1,300 notes with a payment among them: 1,302 numbered events.
fn open_order() -> Vec<Event> {
    let mut events = vec![Event::created(KEY, 600)];
    events.extend((0..1_300).map(|_| Event::new(KEY, "orders.noted", 500)));
    events.insert(1_050, Event::new(KEY, "payments.payment_processed", 500));
    let of_orders = events.iter_mut().filter(|event| event.metadata.event_type.domain == "orders");
    of_orders.zip(1..).for_each(|(event, number)| event.metadata.sequence = number);
    events[1_200].metadata.causation_id = Some(events[3].metadata.id);
    events[1_060].body["customer_id"] = json!(SECRET);
    events[1_290].body["note"] = json!(format!("call {SECRET}"));
    events
}

fn ending() -> [Event; 2] {
    ["inventory.inventory_reserved", "orders.order_confirmed"].map(|name| Event::new(KEY, name, 400))
}

async fn pages(api: &Api, limit: u32) -> Vec<Value> {
    let mut pages = vec![api.get(&format!("flows/{KEY}?limit={limit}")).await];
    while let Some(cursor) = pages.last().unwrap()["next_cursor"].as_str() {
        let page = api.get(&format!("flows/{KEY}?limit={limit}&cursor={cursor}")).await;
        pages.push(page);
    }
    pages
}

fn outcome(row: &Value) -> Value {
    json!([row["state"], row["event_count"], row["last_event"], row["anomalous"]])
}

#[tokio::test]
async fn a_long_flows_state_covers_all_events_and_its_timeline_is_paged() {
    let mesh = Bare::start().await;
    let mut events = open_order();
    let (_process, api) = mesh.observe(&TOKENS).await;
    api.has_read(mesh.publish(events.clone()).await).await;
    let open = api.get(&format!("flows/{KEY}")).await;
    assert_eq!(outcome(&open["flow"]), json!(["stuck", 1_302, "orders.noted", false]));
    assert_eq!((&open["why"][0]["service"], &open["truncated"]), (&json!("inventory"), &json!(true)));

    events.extend(ending());
    let copy = events[1_100].clone();
    api.has_read(mesh.publish(events[1_302..].iter().cloned().chain([copy])).await).await;
    let completed = json!(["completed", 1_304, "orders.order_confirmed", false]);
    assert_eq!(outcome(&api.flows("").await[0]), completed);
    let metrics = api.text("/metrics").await;
    assert!(
        metrics.lines().all(|line| !line.starts_with("observer_overdue_flows") || line.ends_with(" 0")),
        "{metrics}"
    );
    let shown = meshctl(&mut mesh.command(&mesh.nats.url(), &["flows", "show", KEY]), &[0]).await;
    assert_eq!((&shown["state"], shown["facts"].as_array().unwrap().len()), (&json!("completed"), 1_304));

    let pages = pages(&api, 400).await;
    let listed: Vec<&Value> = pages.iter().flat_map(|page| page["events"].as_array().unwrap()).collect();
    let ids: Vec<String> = events.iter().map(|event| event.metadata.id.to_string()).collect();
    assert_eq!(each(listed.iter().copied(), "id"), ids);
    assert!(pages.iter().all(|page| outcome(&page["flow"]) == completed));
    assert_eq!(each(&pages, "previous_cursor"), ["", "1", "401", "801"]);
    assert_eq!(each(&pages, "last_cursor"), ["906", "906", "906", ""]);
    assert_eq!((&listed[1_100]["duplicates"], &listed[1_200]["caused_by"]), (&json!(1), &json!(ids[3])));
    assert!((200_000..260_000).contains(&listed[1_303]["offset_ms"].as_i64().unwrap()));

    // The value is personal in an event that neither this page nor the flow's first thousand messages have.
    let quoting = format!("flows/{KEY}?limit=1&event={}", ids[1_290]);
    assert!(api.get(&quoting).await.to_string().contains(SECRET));
    let masked = api.viewer().get(&quoting).await.to_string();
    assert!(masked.contains("call [masked]") && !masked.contains(SECRET), "{masked}");

    let found = api.text(&format!("/search?q={}", ids[1_100])).await;
    assert!(found.contains(&format!("id=\"event-{}\"", ids[1_100])) && found.contains("100 of 1,304 events"));
    assert!(api.text(&format!("/flows/{KEY}?cursor=9999")).await.contains("0 of 1,304 events"));
    for (name, value) in [("limit", "0"), ("limit", "1001"), ("cursor", "x"), ("event", "1")] {
        let (status, problem) = reply(api.request(Method::GET, &format!("/api/v1/flows/{KEY}?{name}={value}"))).await;
        assert_eq!((status, &problem["parameter"]), (400, &json!(name)));
    }
    a_dual_published_event_shows_its_newest_body_also_from_the_next_page(&mesh, &api).await;
}

async fn a_dual_published_event_shows_its_newest_body_also_from_the_next_page(mesh: &Bare, api: &Api) {
    let older = Event::created("dual", 0);
    let mut newer = Event { body: json!({ "channel": "kiosk" }), ..older.clone() };
    newer.metadata.id = Uuid::from_u128(2);
    newer.metadata.occurrence_id = Some(older.metadata.id);
    newer.metadata.event_type.major = 2;
    api.has_read(mesh.publish([older, newer]).await).await;
    for limit in [1, 2] {
        let event = &api.get(&format!("flows/dual?limit={limit}")).await["events"][0];
        assert_eq!(event["event_type"], "orders.order_created.v1", "programs get the oldest version");
        assert!(api.text(&format!("/flows/dual?limit={limit}")).await.contains("channel kiosk"));
    }
}

#[tokio::test]
async fn a_long_flow_wrongly_stored_as_stuck_is_corrected_without_a_rebuild() {
    let mesh = Bare::start().await;
    let (process, api) = mesh.observe(&[]).await;
    let mut events = open_order().into_iter().chain(ending());
    api.has_read(mesh.publish(events.by_ref().take(1_000)).await).await;
    // That build stored all events, and derived the flow from the first thousand.
    let remember =
        "create table public.flow as table observer.flow; create table public.category as table observer.category";
    api.until("flows", |list| list["flows"][0]["cause"] == "subscriber_down").await;
    sqlx::raw_sql(remember).execute(mesh.database.pool()).await.unwrap();
    api.has_read(mesh.publish(events).await).await;
    process.kill9().await;
    let older = "drop table observer.outline, observer.flow_context; delete from _sqlx_migrations where version > 1;
         update observer.checkpoint set declarations = 'the digest of an older build';
         truncate observer.flow, observer.category;
         insert into observer.category table public.category; insert into observer.flow table public.flow;
         update observer.flow set explain_at = null";
    sqlx::raw_sql(older).execute(mesh.database.pool()).await.unwrap();

    let (_process, api) = mesh.observe(&[]).await;
    let list = api.until("flows", |list| list["flows"][0]["state"] != "stuck").await;
    assert_eq!(outcome(&list["flows"][0]), json!(["completed", 1_304, "orders.order_confirmed", false]));
    assert_eq!((&list["total"], &list["status"]["reset"]), (&json!(1), &json!(null)));
}

/// A flow with duplicates, conflicts, dual-published versions, late causes, and skipped, repeated or reordered sequences.
fn scheduled() -> (String, String) {
    ("ce-scheduled".to_owned(), "true".to_owned())
}

#[tokio::test]
async fn a_recurring_flow_is_judged_by_its_latest_round() {
    let mesh = Bare::start().await;
    let (_process, api) = mesh.observe(&[]).await;
    // A standing order, which each payment schedules again. The cause of its first round has expired.
    let mut cause = Uuid::from_u128(1);
    let round = [("orders.order_created", 1), ("payments.payment_processed", 2)];
    let mut events = Vec::new();
    for (name, hops) in round.into_iter().cycle().take(1_100) {
        let mut event = Event::new(KEY, name, 40);
        event.metadata.hops = hops;
        event.metadata.causation_id = Some(std::mem::replace(&mut cause, event.metadata.id));
        if hops == 1 {
            event.metadata.extensions.push(scheduled());
        }
        events.push(event);
    }
    for (events, is_payment_owed) in [(&events[..1_099], true), (&events[1_099..], false)] {
        api.has_read(mesh.publish(events.to_vec()).await).await;
        let observed = api.get(&format!("flows/{KEY}")).await;
        let shown = meshctl(&mut mesh.command(&mesh.nats.url(), &["flows", "show", KEY]), &[0, 1]).await;
        for (flow, events) in [(observed, "events"), (shown, "facts")] {
            let mut steps = flow["expected"].as_array().unwrap().iter();
            assert_eq!(steps.any(|step| step["expect"][0] == "payments.payment_processed"), is_payment_owed);
            assert_eq!(flow["anomalies"], json!([]));
            assert_eq!(
                flow[events].as_array().unwrap().iter().filter_map(|event| event["depth"].as_u64()).max(),
                Some(2)
            );
        }
    }
}

fn random_messages(random: &mut fastrand::Rng) -> Vec<RecordedEvent> {
    let names = [
        "orders.noted",
        "orders.order_created",
        "payments.payment_processed",
        "orders.order_confirmed",
        "orders.order_cancelled",
    ];
    let mut events: Vec<Event> = Vec::new();
    for number in 1..=random.u64(1..30) {
        let mut event =
            Event::new(KEY, names[random.usize(..names.len()).min(random.usize(..names.len()))], random.u64(..200));
        event.metadata.id = Uuid::from_u128(number.into());
        event.metadata.sequence = if random.bool() { random.u64(..40) } else { 0 };
        // Each event has a distinct cause, which may come before it, after it, or never.
        event.metadata.causation_id = (random.u8(..4) == 0).then(|| Uuid::from_u128((number ^ 9).into()));
        if random.u8(..5) == 0 {
            event.metadata.extensions.push(scheduled());
        }
        if random.u8(..6) == 0 {
            event.metadata.occurrence_id = Some(Uuid::from_u128(u128::from(number) << 8));
            events.push(event.clone());
            event.metadata.id = Uuid::from_u128(u128::from(number) << 16);
            event.metadata.event_type.major = 2;
        }
        events.push(event);
        if random.u8(..5) == 0 {
            let mut copy = events[random.usize(..events.len())].clone();
            if copy.metadata.occurrence_id.is_none() && random.bool() {
                copy.body = json!({});
            }
            events.push(copy);
        }
    }
    let record = |(event, sequence): (Event, u64)| {
        RecordedEvent::from_parts(sequence, event.metadata.time, event.metadata, event.body.to_string().as_bytes())
    };
    events.into_iter().zip(1..).map(record).collect()
}

#[test]
fn an_outline_agrees_with_the_timeline_of_all_messages() {
    let declared: Vec<sagamesh_contracts::flow::Flow> =
        serde_json::from_slice(&std::fs::read(checkout("events/flows.json")).unwrap()).unwrap();
    let kinds = Kinds::new(&[], &declared, BTreeSet::new());
    let flow_id = ids::flow(KEY);
    let now: Timestamp = Event::created(KEY, 0).metadata.time;
    let essence = |mut flow: Timeline| {
        flow.anomalies.sort();
        let last = flow.events.last().map(|event| event.occurrence_id);
        (flow.name(), flow.state, flow.expected, flow.ended_with, flow.duration_ms, flow.anomalies, last)
    };
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let messages = random_messages(&mut random);
        let mut outline = Outline::default();
        let mut added = 0;
        for chunk in messages.chunks(random.usize(1..8)) {
            outline.add(&messages[..added], chunk);
            outline = serde_json::from_value(serde_json::to_value(&outline).unwrap()).unwrap();
            added += chunk.len();
        }
        let milestones = outline.milestones();
        let is_needed = |it: &&RecordedEvent| outline.has_parts(&kinds) || milestones.contains(&it.stream_sequence);
        let sample = messages.iter().filter(is_needed).cloned().collect();
        let whole = Timeline::of(flow_id, messages, &kinds, now).unwrap();
        assert_eq!(outline.event_count(), whole.events.len() as u64, "seed {seed}");
        assert_eq!(essence(outline.timeline(flow_id, sample, &kinds, now).unwrap()), essence(whole), "seed {seed}");
    }
}
