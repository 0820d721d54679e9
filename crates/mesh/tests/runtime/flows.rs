//! Things that merely have equal keys never share a flow, and a later request joins the flow of its thing, with that flow's context.

use std::collections::HashMap;

use envelope::{Metadata, RawMessage, headers, ids};
use sagamesh::prelude::*;
use sagamesh::testing::{TestBed, message};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use crate::fixtures::links::apply_as;
use crate::fixtures::tenant::{TENANT, noting, of_tenant};
use crate::probe::Opened;
use crate::world::{database, execute};

/// A title, the requests, and a letter for the flow of each. All have the key 1, and `-` is the id without a kind.
///
/// A request is `SERVICE.EVENT KEY_FIELD`, followed by `entry`, or by `>NAME` for the flow that it continues. `seen` stands for an
/// event of another service, which this one has handled.
const CASES: [(&str, &str, &str); 14] = [
    ("fields name things", "shop.registered user_id, shop.paid order_id, reports.filed report_id", "a b c"),
    ("one thing has one flow", "shop.paid order_id entry, shop.registered user_id, bank.settled orderNumber", "a b a"),
    ("the event names a bare id", "shop.user_added id, shop.order_placed id, shop.order_cancelled id", "a b b"),
    ("a bare id stays in its service", "shop.job_added id entry, reports.job_added id entry", "a b"),
    ("entry events tell things apart", "shop.registered id entry, shop.paid id entry", "a b"),
    ("a later request follows the entry", "shop.trip_booked id entry, shop.cancellation_requested id", "a a"),
    ("but not one of two", "shop.registered id entry, shop.paid id entry, shop.returned id", "a b c"),
    ("nor another team's", "seen shop.order_placed id, reports.filed id", "a b"),
    ("events without roles share a service's ids", "shop.placed id, shop.paid id", "a a"),
    ("another team names a bare id", "seen shop.order_placed id, bank.settled order_id", "a a"),
    ("a webhook continues the only flow", "seen shop.placed id, bank.settled reference >1", "a a"),
    (
        "or the one that it names",
        "seen shop.user_added id, seen shop.order_placed id, bank.settled id >order_1",
        "a b b",
    ),
    ("also in a service that has seen none", "shop.paid order_id, forget, bank.settled order_id >1", "a a"),
    ("an open flow keeps its id", "upgrade, shop.returned order_id, shop.registered user_id entry", "- a"),
];

/// Publishes one event with the key 1 as a library's request does, and returns its flow.
async fn request(pool: &PgPool, words: &[&str]) -> sqlx::Result<Uuid> {
    let event_type = format!("{}.v1", words[0]);
    let (service, _) = event_type.split_once('.').unwrap();
    let continues = words.iter().find_map(|word| word.strip_prefix('>')).map(|name| name.replace('_', " "));
    let mut ticket = json!({ "root": Uuid::from_u128(7), "service": service, "publishes": [event_type] });
    if let Some(name) = continues {
        ticket["flow"] = json!(ids::flow(&name));
        ticket["continues"] = json!(name);
    }
    let effect = json!({
        "do": "publish", "type": event_type, "key": "1", "data": { words[1]: 1 }, "key_field": words[1],
        "is_entry": words.contains(&"entry"),
    });
    apply_as(pool, ticket, json!([effect])).await?;
    sqlx::query_scalar("select mesh.header_flow(headers) from mesh.outbox order by seq desc limit 1")
        .fetch_one(pool)
        .await
}

async fn flows_of(pool: &PgPool, requests: &str) -> sqlx::Result<Vec<Uuid>> {
    execute(pool, "truncate mesh.outbox, mesh.key_version, mesh.flow, mesh.entry_kind").await;
    let mut flows = Vec::new();
    for line in requests.split(", ") {
        match Vec::from_iter(line.split(' ')).as_slice() {
            ["forget"] => execute(pool, "truncate mesh.flow, mesh.entry_kind").await,
            ["upgrade"] => execute(pool, "insert into mesh.key_version values ('1', 1, true)").await,
            ["seen", event, field] => {
                flows.push(request(pool, &[event, field, "entry"]).await?);
                execute(pool, "truncate mesh.entry_kind").await;
            }
            words => flows.push(request(pool, words).await?),
        }
    }
    Ok(flows)
}

#[tokio::test]
async fn a_request_is_in_the_flow_of_its_thing() {
    let database = database().await;
    for (title, requests, expected) in CASES {
        let mut letters = HashMap::from([(ids::flow("1"), '-')]);
        let mut found = Vec::new();
        for flow in flows_of(database.pool(), requests).await.unwrap() {
            assert!(ids::is_flow_of(flow, "1") && !ids::is_flow_of(flow, "2"), "{title}");
            let unused = ('a'..).nth(letters.len() - 1).unwrap();
            found.push(letters.entry(flow).or_insert(unused).to_string());
        }
        assert_eq!(found.join(" "), expected, "{title}");
    }
    let doubtful = "seen shop.user_added id, seen shop.order_placed id, bank.settled reference >1";
    let error = flows_of(database.pool(), doubtful).await.unwrap_err().to_string();
    assert!(error.contains("several flows have the key '1'"), "{error}");
}

/// From Python: the first 10 bytes of `uuid.uuid5(uuid.NAMESPACE_URL, "urn:mesh:flow:1")`, then 3 of `hashlib.sha256(b"order")`.
#[tokio::test]
async fn the_derivation_of_a_kind_is_frozen() {
    let database = database().await;
    let flow = request(database.pool(), &["shop.paid", "order_id"]).await.unwrap();
    assert_eq!(flow.to_string(), "1e312e4f-8851-5845-a033-3eeb7e000000");
}

#[derive(Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "probe", key = user_id, entry)]
struct Registered {
    user_id: u32,
}

#[derive(Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "probe", key = order_id, entry)]
struct Paid {
    user_id: u32,
    order_id: u32,
}

#[derive(Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "probe", key = order_id)]
struct Returned {
    order_id: u32,
}

#[derive(Serialize, Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "probe", key = payment_id)]
struct Settled {
    payment_id: u32,
}

async fn publish<E: envelope::Event>(bed: &TestBed, publisher: &sagamesh::Publisher, event: &E) -> Metadata {
    let mut tx = bed.pool().begin().await.unwrap();
    publisher.publish(&mut tx, event).await.unwrap();
    tx.commit().await.unwrap();
    bed.published::<E>().await.unwrap().pop().unwrap().0
}

fn of_flow(flow: Uuid, tenant: u32) -> RawMessage {
    let mut raw =
        message(&Opened { id: Uuid::from_u128(tenant.into()), n: 1 }, Uuid::from_u128(tenant.into())).unwrap();
    raw.headers.retain(|(name, _)| name != headers::CE_CORRELATIONID);
    raw.headers.push((headers::CE_CORRELATIONID.to_owned(), flow.to_string()));
    raw.headers.extend(of_tenant(tenant).headers());
    raw
}

#[tokio::test]
async fn in_rust_too_a_later_request_gets_the_flow_of_its_thing_and_its_context() {
    let database = database().await;
    let bed = TestBed::new(
        noting().publisher("api", publishes![Registered, Paid, Returned, Settled]),
        database.pool().clone(),
    );
    let api = bed.publisher("api").unwrap();
    let user = publish(&bed, &api.with_context(of_tenant(4)), &Registered { user_id: 1 }).await;
    let order = publish(&bed, &api.with_context(of_tenant(5)), &Paid { user_id: 1, order_id: 1 }).await;
    assert_ne!(user.correlation_id, order.correlation_id);

    let later = publish(&bed, &api, &Returned { order_id: 1 }).await;
    let webhook = publish(&bed, &api.with_flow_of("order 1"), &Settled { payment_id: 9 }).await;
    for event in [later, webhook] {
        assert_eq!((event.correlation_id, event.context(TENANT).ok()), (order.correlation_id, Some(5)));
    }

    let region: ContextKey<String> = ContextKey::new("region");
    let in_europe = of_tenant(5).with(region, &"eu".to_owned()).unwrap();
    publish(&bed, &api.with_context(in_europe), &Paid { user_id: 1, order_id: 2 }).await;
    let of_another_tenant = publish(&bed, &api.with_context(of_tenant(9)), &Returned { order_id: 2 }).await;
    assert_eq!(FlowContext::of(&of_another_tenant), of_tenant(9));

    // This service has only handled an event of the flow. The ids of other teams' flows have their kind.
    let theirs = ids::with_key(user.correlation_id, "1", "77");
    bed.deliver_message(of_flow(theirs, 6), false).await;
    let webhook = publish(&bed, &api.with_flow_of("77"), &Settled { payment_id: 10 }).await;
    assert_eq!((webhook.correlation_id, webhook.context(TENANT).ok()), (theirs, Some(6)));

    bed.deliver_message(of_flow(theirs, 7), false).await;
    let webhook = publish(&bed, &api.with_flow_of("77"), &Settled { payment_id: 11 }).await;
    assert_eq!(webhook.context(TENANT).ok(), None, "its events disagree, so it gets no other tenant's value");
}

#[tokio::test]
async fn a_subscribers_entry_event_names_the_flow_that_later_requests_join() {
    let database = database().await;
    let pool = database.pool();
    let cause = Uuid::from_u128(7);
    let ticket =
        json!({ "id": cause, "occurrence": cause, "flow": cause, "hops": 0, "publishes": ["probe.packed.v1"] });
    let effect = json!({
        "do": "publish", "type": "probe.packed.v1", "key": "1", "data": { "id": 1 }, "key_field": "id", "is_entry": true,
    });
    apply_as(pool, ticket, json!([effect])).await.unwrap();
    let headers: String = sqlx::query_scalar("select headers from mesh.outbox").fetch_one(pool).await.unwrap();
    let later = request(pool, &["probe.collected", "id"]).await.unwrap();
    let headers: Vec<Value> = serde_json::from_str(&headers).unwrap();
    assert!(headers.contains(&json!([headers::CE_CORRELATIONID, cause])), "{headers:?}");
    assert!(headers.contains(&json!([headers::CE_KEYFLOW, later])), "{headers:?}");
}
