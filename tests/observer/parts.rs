//! Tests flows with many parts in `meshctl flows` and in the observer.

use rig::{json_in, until_printed};
use sagamesh::config::Config;
use sagamesh::testing::{Running, migrate};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fixtures::{Bare, CUSTOMER, Event, each, project};

const KEY: &str = "basket";

/// A mesh in which each declined payment is a part, which `orders` answers with a cancellation.
async fn mesh() -> Bare {
    let mesh = Bare::start().await;
    let project = project();
    let step = |after, expect| json!({ "after": after, "expect": [expect], "within_seconds": 30, "owner": "orders" });
    let steps = [step("payments.payment_declined", "orders.order_cancelled")];
    let flows = json!([{ "name": "order", "entry": "orders.order_created", "terminal": ["orders.order_confirmed"], "steps": steps }]);
    project.write("events/flows.json", &flows.to_string());
    mesh.apply(&project.root).await;
    mesh
}

fn key(part: u128) -> String {
    Uuid::from_u128(part).to_string()
}

fn asked(part: u128, entry: &Event) -> Event {
    let mut event = Event::new(KEY, "payments.payment_declined", 32);
    event.metadata.key = key(part);
    event.metadata.causation_id = Some(entry.metadata.id);
    let amount = json!({ "minor": 1999, "scale": 2, "currency": "EUR" });
    event.body =
        json!({ "order_id": key(part), "customer_id": CUSTOMER, "amount": amount, "reason": "insufficient_funds" });
    event
}

/// It has no cause, so only its key tells its part.
fn answer(part: u128) -> Event {
    let mut event = Event::new(KEY, "orders.order_cancelled", 31);
    event.metadata.key = key(part);
    event.body = json!({});
    event
}

async fn printed(mesh: &Bare, arguments: &[&str], expected: &str) -> (i32, String) {
    until_printed(|| mesh.command(&mesh.nats.url(), arguments), expected).await
}

#[tokio::test]
async fn one_dead_letter_among_fifty_parts_is_named_and_outlasts_the_end_of_its_flow() {
    let mesh = mesh().await;
    let service = || orders::service(orders::Settings::default());
    let database = sagamesh_testkit::database("orders", |url: String| async move { migrate(&service(), &url).await })
        .await
        .unwrap();
    let mut config = Config::new(database.url().parse().unwrap(), mesh.nats.url());
    config.process.listen = ([127, 0, 0, 1], 0).into();
    config.process.nats_creds = Some(mesh.nats.creds_file("orders").unwrap().into());
    let orders = Running::start(service(), config).await.unwrap();
    let (_process, api) = mesh.observe(&[]).await;

    let entry = Event::created(KEY, 33);
    let mut parts = Vec::from_iter((1..=50).map(|part| asked(part, &entry)));
    parts[6].body = json!({});
    let answers = (1..=50).filter(|part| *part != 7).map(answer);
    api.has_read(mesh.publish([entry].into_iter().chain(parts).chain(answers)).await).await;
    let flow = api.until("flows/basket", |flow| flow["why"][0]["cause"] == "dead_letter").await;
    let progress =
        |step: &Value| json!([step["answered"], step["total"], each(step["open"].as_array().unwrap(), "key")]);
    assert_eq!(
        (progress(&flow["parts"][0]), &flow["parts"][0]["open"][0]["why"]),
        (json!([49, 50, [key(7)]]), &json!(0))
    );
    let page = api.text("/flows/basket").await;
    assert!(page.contains("49 of 50 answered") && page.contains("PaymentDeclined × 50"), "{page}");
    assert!(api.text("/flows").await.contains("49 of 50 answered"));
    let parts = [
        r#"observer_overdue_parts{kind="order",service="orders"} 50"#,
        r#"_answered{kind="order",service="orders"} 49"#,
    ];
    api.until_text("/metrics", &parts).await;
    let cause = format!("OrderCancelled of orders for {} (49 of 50 answered): dead letter", key(7));
    printed(&mesh, &["flows", "show", KEY], &cause).await;
    printed(&mesh, &["flows", "stuck"], &format!("basket: 49 of 50 answered, open: {}", key(7))).await;

    // The events now say that all is done.
    mesh.publish([answer(7), Event::new(KEY, "orders.order_confirmed", 0)]).await;
    let blocked = r#"observer_blocked_flows{kind="order",state="cancelled",cause="dead_letter",service="orders"} 1"#;
    api.until_text("/metrics", &[blocked]).await;
    assert_eq!(each(&api.flows("cause=dead_letter").await, "key"), [KEY]);
    api.until_text("/flows/basket", &["1 dead letter: not all"]).await;
    let (_, shown) = printed(&mesh, &["flows", "show", KEY], "OrderConfirmed, not finished").await;
    let headline = shown.lines().find(|line| line.starts_with("order basket: ")).unwrap();
    assert!(headline.contains("OrderConfirmed, not finished") && headline.ends_with("1 dead letter"), "{shown}");
    let (code, stuck) = printed(&mesh, &["flows", "stuck", "--json"], r#""dead_letter""#).await;
    assert_eq!(code, 1);
    let stuck = json_in(&stuck);
    assert_eq!((&stuck["groups"][0]["cause"], &stuck["groups"][0]["keys"]), (&json!("dead_letter"), &json!([KEY])));

    let flow = api.until("flows/basket", |flow| !flow["failed"][0].is_null()).await;
    let id = &flow["failed"][0]["id"];
    let (_, preview) =
        api.post("dead/preview", &json!({ "service": "orders", "action": "discard", "ids": [id] })).await;
    api.post("dead/discard", &json!({ "service": "orders", "token": preview["token"], "reason": "a test" })).await;
    api.until("flows", |list| list["flows"][0]["cause"].is_null()).await;
    orders.stop().await.unwrap();
}

#[tokio::test]
async fn a_thousand_parts_are_matched_as_they_arrive_and_in_a_database_of_the_last_release() {
    let mesh = mesh().await;
    let (process, api) = mesh.observe(&[]).await;
    let entry = Event::created(KEY, 33);
    let parts = Vec::from_iter((1..=1_000).map(|part| asked(part, &entry)));
    // Neither the first thousand messages nor the latest have the open part's neighbours.
    let answers = (1..=1_000).filter(|part| *part != 500).map(answer);
    let end = Event::new(KEY, "orders.order_confirmed", 0);
    api.has_read(mesh.publish([entry].into_iter().chain(parts).chain(answers).chain([end])).await).await;
    let flow_id = envelope::ids::flow(KEY).to_string();
    let is_counted = |list: &Value| {
        list["parts"][&flow_id] == json!({ "answered": 999, "total": 1_000 }) && list["flows"][0]["state"] == "late"
    };
    api.until("flows", is_counted).await;
    assert_eq!(each(api.get("flows/basket?limit=1").await["parts"][0]["open"].as_array().unwrap(), "key"), [key(500)]);

    // That release took one answer for all parts.
    process.kill9().await;
    let released =
        "alter table observer.flow drop parts, drop parts_answered; delete from _sqlx_migrations where version > 4;
         update observer.checkpoint set declarations = 'the digest of an older build';
         update observer.flow set due_at = null, explain_at = null, category = 1; delete from observer.category;
         insert into observer.category values (1, 'order', 'cancelled', false, false, null, null, '{}', 1)";
    sqlx::raw_sql(released).execute(mesh.database.pool()).await.unwrap();
    let (_process, api) = mesh.observe(&[]).await;
    assert_eq!(api.until("flows", is_counted).await["status"]["reset"], json!(null));
    mesh.publish([answer(500)]).await;
    api.until("flows", |list| list["flows"][0]["state"] == "cancelled" && list["parts"] == json!({})).await;
}
