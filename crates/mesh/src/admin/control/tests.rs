//! Tests the control endpoints over NATS.

use std::sync::Arc;
use std::time::Duration;

use async_nats::{Message, Request, StatusCode};
use sagamesh_testkit::{Nats, NatsOptions, TestDatabase, wait};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, PgPool};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::*;
use crate::ServiceContext;
use crate::admin::replay::Replayer;
use crate::base::clock::System;
use crate::base::lifecycle::{Check, Lifecycle};
use crate::delivery::{Delivery, Registry};
use crate::handler::act::ActRules;
use crate::handler::mesh::Mesh;
use crate::postgres::schema;
use crate::store::postgres::dead_letter::Redriver;
use crate::store::postgres::{SqlInbox, attempts};

/// The timeout of every wait; only a failing test reaches it.
const PATIENCE: Duration = Duration::from_secs(60);

const ERROR_CODE: &str = "Nats-Service-Error-Code";

#[test]
fn every_build_maps_to_a_semantic_version() {
    assert_eq!(semantic("1.2.3"), "1.2.3");
    assert_eq!(semantic("1.2.3-rc.1+abc"), "1.2.3");
    for other in ["abcdef0", "1.2", "", "1.2.3.4", "v1.2.3"] {
        assert_eq!(semantic(other), "0.0.0", "{other}");
    }
}

#[test]
fn status_has_a_queue_group_per_replica_and_outbox_shares_one() {
    let one = Uuid::from_u128(1);
    let other = Uuid::from_u128(2);
    assert_ne!(Endpoint::Status.queue_group(one), Endpoint::Status.queue_group(other));
    assert_eq!(Endpoint::Outbox.queue_group(one), Endpoint::Outbox.queue_group(other));
}

/// One process of the service `shop`, of which nothing but control runs.
async fn replica(client: &Client, pool: &PgPool) -> (Lifecycle, Uuid, JoinHandle<()>) {
    let lifecycle = Lifecycle::new();
    let context = ServiceContext::new("shop", "1.2.3-rc.1", Arc::new(System));
    let instance = context.instance;
    let mesh = Mesh::new(pool.clone(), context, lifecycle.clone());
    let inbox = SqlInbox::new(pool.clone(), Arc::clone(mesh.context()));
    let replayer = Replayer::new(inbox.clone(), mesh.context(), Registry::default(), false);
    let delivery = Delivery::new(inbox, Arc::clone(mesh.context()), Duration::ZERO);
    let context = Arc::clone(mesh.context());
    let store = Redriver::new(Registry::default(), delivery);
    let control = Control {
        context,
        lifecycle: lifecycle.clone(),
        store,
        replayer,
        mesh: Some(mesh),
        rebuilder: None,
        act_rules: ActRules::default(),
    };
    let serving = lifecycle.spawn("control", serve(client.clone(), Arc::new(control)));
    (lifecycle, instance, serving)
}

async fn shop() -> (TestDatabase, Nats) {
    (schema::migrated().await, Nats::start(NatsOptions::new()).await.unwrap())
}

/// The body of a reply. An endpoint fails when a busy machine makes its statement time out.
fn body(reply: &Message) -> Result<Value, String> {
    if reply.headers.as_ref().is_some_and(|headers| headers.get(ERROR_CODE).is_some()) {
        return Err(format!("{reply:?}"));
    }
    Ok(serde_json::from_slice(&reply.payload).unwrap())
}

/// Sends a request and collects the replies of all responders, until there are `expected` of them.
async fn ask(client: &Client, subject: &str, expected: usize) -> Vec<Value> {
    wait::until(&format!("{expected} answers"), PATIENCE, || async {
        let inbox = client.new_inbox();
        let mut replies = client.subscribe(inbox.clone()).await.unwrap();
        client.publish_with_reply(subject.to_owned(), inbox, "".into()).await.unwrap();
        let mut answers = Vec::new();
        // Only the wait for a reply too many is short. The next request reaches a responder that had not subscribed yet.
        let within = |answers: usize| Duration::from_millis(if answers < expected { 2_000 } else { 200 });
        while let Ok(Some(reply)) = tokio::time::timeout(within(answers.len()), replies.next()).await {
            if reply.status == Some(StatusCode::NO_RESPONDERS) {
                break;
            }
            answers.push(body(&reply)?);
        }
        if answers.len() == expected { Ok(answers) } else { Err(format!("{answers:?}")) }
    })
    .await
    .unwrap()
}

#[tokio::test]
async fn status_is_answered_by_every_replica_and_outbox_by_one() {
    let (database, nats) = shop().await;
    let client = nats.admin().await.unwrap();
    let (one, first, serving) = replica(&client, database.pool()).await;
    let (_other, second, _) = replica(&client, database.pool()).await;
    one.readiness().fails(Check::Broker, "no answer");
    let mut statuses = ask(&client, "mesh.ctl.shop.status", 2).await;
    statuses.sort_by_key(|status| status["instance"] != first.to_string());
    assert_eq!(statuses[0]["service"], "shop");
    assert_eq!(statuses[0]["build"], "1.2.3-rc.1");
    assert_eq!(statuses[0]["checks"][3], json!({ "name": "broker", "ok": false, "detail": "no answer" }));
    assert_eq!(statuses[1]["instance"], second.to_string());
    assert_eq!(statuses[1]["ready"], false);
    ask(&client, "mesh.ctl.shop.outbox", 1).await;
    one.stop();
    serving.await.unwrap();
    ask(&client, "mesh.ctl.shop.status", 1).await;
}

#[tokio::test]
async fn the_outbox_endpoint_reports_pending_failing_and_dead_rows() {
    let (database, nats) = shop().await;
    let client = nats.admin().await.unwrap();
    let (_lifecycle, instance, _) = replica(&client, database.pool()).await;
    let rows = format!(
        "insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload,
                                  created_at, attempts, last_error)
         values (3, '{waiting}', 's', 't', 'healthy', 1, '[]', '', now() - interval '10 s', 0, null),
                (3, '{failing}', 's', 't', 'failing', 1, '[]', '', now() - interval '5 s', 2, 'refused');
         insert into mesh.outbox_dead (bucket_group, seq, event_id, subject, event_type, partition_key, key_version,
                                       headers, payload, occurred_at, created_at, attempts, error)
         values (3, 99, '{dead}', 's', 't', 'dead', 1, '[]', '', now(), now(), 10, 'too large');
         insert into mesh.outbox_relay (owner, label, expires_at) values ('{instance}', 'shop/a', now() + interval '1 hour');
         update mesh.outbox_lease set owner = '{instance}', epoch = 7, expires_at = now() + interval '1 hour'
         where bucket_group = 3;",
        waiting = Uuid::from_u128(1),
        failing = Uuid::from_u128(2),
        dead = Uuid::from_u128(3),
    );
    sqlx::raw_sql(AssertSqlSafe(rows)).execute(database.pool()).await.unwrap();
    let answer = ask(&client, "mesh.ctl.shop.outbox", 1).await.remove(0);
    assert_eq!((&answer["pending"], &answer["failed"], &answer["sent_last_hour"]), (&json!(2), &json!(1), &json!(0)));
    assert!(answer["oldest_pending_seconds"].as_f64().unwrap() >= 10.0, "{answer}");
    assert_eq!(answer["groups"].as_array().unwrap().len(), 16);
    let free = &answer["groups"][0];
    let held = &answer["groups"][3];
    assert_eq!((&free["owner"], &free["expires_in_seconds"]), (&Value::Null, &Value::Null));
    assert_eq!((&held["label"], &held["epoch"]), (&json!("shop/a"), &json!(7)));
    assert!((3_000.0..=3_600.0).contains(&held["expires_in_seconds"].as_f64().unwrap()), "{held}");
    assert!(held["oldest_pending_seconds"].as_f64().unwrap() >= 10.0, "{held}");
    let failing = &answer["backing_off"];
    assert_eq!(failing.as_array().unwrap().len(), 1);
    assert_eq!(
        (&failing[0]["key"], &failing[0]["attempts"], &failing[0]["last_error"]),
        (&json!("failing"), &json!(2), &json!("refused"))
    );
    assert_eq!((&answer["dead"][0]["key"], &answer["dead"][0]["error"]), (&json!("dead"), &json!("too large")));
}

#[tokio::test]
async fn a_failed_request_gets_an_error_code() {
    let (database, nats) = shop().await;
    let client = nats.admin().await.unwrap();
    database.pool().close().await;
    let _replica = replica(&client, database.pool()).await;
    let refused = wait::until("an answer", PATIENCE, || async {
        let reply = client.request("mesh.ctl.shop.outbox", "".into()).await.map_err(|error| error.to_string())?;
        let headers = reply.headers.ok_or("no headers")?;
        let code = headers.get(ERROR_CODE).map(ToString::to_string);
        code.ok_or_else(|| "no code".to_owned())
    });
    assert_eq!(refused.await.unwrap(), "500");
}

#[tokio::test]
async fn explain_reports_the_stored_state_of_events_and_keys() {
    let (database, nats) = shop().await;
    let client = nats.admin().await.unwrap();
    let _replica = replica(&client, database.pool()).await;
    let id = Uuid::from_u128;
    let rows = format!(
        "insert into mesh.inbox (event_id, subscriber, no_effect)
         values ('{0}', 'charge', null), ('{1}', 'charge', 'already_paid'), ('{2}', 'charge', 'dead_letter'),
                ('{3}', 'charge', 'dead_letter');
         insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts,
                                       behind_event, subject, headers, payload, stream_sequence, build)
         values ('charge', '{2}', 't', 'k', 'dead', 'rejected', 'no such account', 5, null, 's', '[]', '', 3, 'b'),
                ('charge', '{3}', 't', 'k', 'parked', 'behind', 'x', 1, '{2}', 's', '[]', '', 4, 'b');
         insert into mesh.delivery_attempt (event_id, subscriber, attempts, history)
         values ('{4}', 'charge', 2, '[{{\"error\": \"old\"}}, {{\"error\": \"deadlock\"}}]'), ('{0}', 'charge', 1, '[]');
         insert into mesh.outbox (bucket_group, event_id, subject, event_type, partition_key, key_version, headers, payload,
                                  created_at, attempts, last_error)
         values ({group}, '{5}', 's', 'shop.paid.v1', 'k1', 1, '[]', '', now() - interval '10 s', 2, 'no stream'),
                ({group}, '{6}', 's', 'shop.paid.v1', 'k2', 1, '[]', '', now(), 0, null),
                ({group}, '{6}', 's', 'shop.asked.v1', 'k1:part', 1,
                 '[[\"ce-correlationid\",\"{flow}\"],[\"ce-causationid\",\"{0}\"]]', '', now(), 0, null);",
        id(1),
        id(2),
        id(3),
        id(4),
        id(5),
        id(6),
        id(7),
        group = crate::outbox::bucket_group(envelope::bucket("k1")),
        flow = envelope::ids::flow("k1"),
    );
    sqlx::raw_sql(AssertSqlSafe(rows)).execute(database.pool()).await.unwrap();
    let question = json!({ "events": (1..=9).map(id).collect::<Vec<_>>(), "keys": ["k1"] });
    let answer: Value = wait::until("an answer", PATIENCE, || async {
        let asked = client.request("mesh.ctl.shop.explain", question.to_string().into()).await;
        body(&asked.map_err(|error| error.to_string())?)
    })
    .await
    .unwrap();
    let deliveries = answer["deliveries"].as_array().unwrap();
    let states: Vec<_> = deliveries.iter().map(|delivery| delivery["state"].as_str().unwrap()).collect();
    // A delivery that never began is omitted, and a leftover attempt row does not affect a settled delivery.
    assert_eq!(states, ["handled", "no_effect", "dead", "parked", "retrying"], "{answer}");
    assert_eq!(deliveries[1]["reason"], "already_paid");
    assert_eq!((&deliveries[2]["reason"], &deliveries[2]["error"]), (&json!("rejected"), &json!("no such account")));
    assert_eq!(deliveries[3]["behind"], id(3).to_string());
    assert_eq!((&deliveries[4]["attempts"], &deliveries[4]["error"]), (&json!(2), &json!("deadlock")));
    let [waiting, part] = &answer["unpublished"].as_array().unwrap()[..] else { panic!("{answer}") };
    // The second has a key that the question did not name, and is found by its flow.
    assert_eq!((&part["flow_id"], &part["caused_by"]), (&json!(envelope::ids::flow("k1")), &json!(id(1))));
    assert_eq!(answer["is_complete"], true);
    assert_eq!(
        (&waiting["key"], &waiting["dead"], &waiting["error"]),
        (&json!("k1"), &json!(false), &json!("no stream"))
    );
    assert!(waiting["waiting_seconds"].as_f64().unwrap() >= 10.0);
    let malformed = Request::new().payload("{".into()).timeout(Some(PATIENCE));
    let refused = client.send_request("mesh.ctl.shop.explain", malformed).await.unwrap();
    assert!(refused.headers.unwrap().get(ERROR_CODE).is_some());
}

/// Each key has one case. The events are numbered by their stream sequences, and `behind_event` is stale everywhere.
const PARKED: &str = r#"
    insert into mesh.subscriber (name, keeps_key_order, paused_at)
    values ('issue', true, null), ('void', true, null), ('halted', true, now()), ('mail', false, null);
    insert into mesh.dead_letter (stream_sequence, event_id, correlation_id, partition_key, subscriber, state, reason, history,
                                  is_queued, holds_key, behind_event, event_type, detail, attempts, subject, headers, payload, build)
    select n, lpad(to_hex(n), 32, '0')::uuid, lpad(to_hex(n + 100), 32, '0')::uuid, key, subscriber, state, reason, history::jsonb,
           is_queued, holds_key, gen_random_uuid(), 'orders.changed.v1', 'stored', 0, 's', '[]', '', 'b'
    from (values (1, 'dead', 'issue', 'dead', 'rejected', '[{}]', false, false),
                 (2, 'dead', 'void', 'parked', 'behind', '[]', false, false),
                 (3, 'dead', 'void', 'parked', 'behind', '[]', false, false),
                 (4, 'dead', 'mail', 'parked', 'retrying', '[]', false, false),
                 (5, 'paused', 'halted', 'parked', 'retrying', '[]', false, false),
                 (6, 'paused', 'void', 'parked', 'behind', '[]', false, false),
                 (7, 'held', 'mail', 'parked', 'retrying', '[{}]', false, true),
                 (8, 'held', 'void', 'parked', 'retrying', '[]', true, false),
                 (9, 'busy', 'mail', 'parked', 'retrying', '[]', true, false),
                 (10, 'busy', 'void', 'parked', 'retrying', '[]', true, false),
                 (11, 'free', 'void', 'parked', 'behind', '[]', false, false))
         as _ (n, key, subscriber, state, reason, history, is_queued, holds_key)
    order by n;
    insert into mesh.inbox (event_id, subscriber, no_effect) select event_id, subscriber, 'dead_letter' from mesh.dead_letter"#;

#[tokio::test]
async fn explain_names_the_delivery_that_blocks_a_key_now() {
    let (database, nats) = shop().await;
    let client = nats.admin().await.unwrap();
    let _replica = replica(&client, database.pool()).await;
    sqlx::raw_sql(PARKED).execute(database.pool()).await.unwrap();
    let id = Uuid::from_u128;
    let question = json!({ "events": (1..=11).map(id).collect::<Vec<_>>() });
    let answer: Value = wait::until("an answer", PATIENCE, || async {
        let asked = client.request("mesh.ctl.shop.explain", question.to_string().into()).await;
        body(&asked.map_err(|error| error.to_string())?)
    })
    .await
    .unwrap();
    let blocked = |event: u128, first: u128, subscriber: &str, why: &str| {
        let blocker = json!({
            "id": first, "subscriber": subscriber, "event_id": id(first), "event_type": "orders.changed.v1",
            "flow_id": id(first + 100), "why": why,
        });
        json!({ "event_id": id(event), "subscriber": "void", "blocker": blocker })
    };
    let expected = [
        blocked(2, 1, "issue", "dead"),
        blocked(3, 1, "issue", "dead"),
        blocked(6, 5, "halted", "paused"),
        blocked(8, 7, "mail", "retrying"),
        blocked(10, 9, "mail", "postponed"),
    ];
    assert_eq!(answer["blocked"], json!(expected));
    for (event, behind) in [(3, Some(1)), (4, None), (8, Some(7)), (10, None), (11, None)] {
        let delivery = &answer["deliveries"][event - 1];
        let reason = if behind.is_some() { "behind" } else { "retrying" };
        assert_eq!((&delivery["reason"], &delivery["behind"]), (&json!(reason), &json!(behind.map(id))), "{event}");
    }
}

#[tokio::test]
async fn a_new_event_waits_behind_a_dead_letter_of_its_subscriber_and_behind_any_retry_of_its_key() {
    let (database, nats) = shop().await;
    let client = nats.admin().await.unwrap();
    let _replica = replica(&client, database.pool()).await;
    sqlx::raw_sql(PARKED).execute(database.pool()).await.unwrap();
    let failing = Uuid::from_u128(12);
    attempts::record_failure(database.pool(), failing, "charge", 1, "the bank is unavailable", None).await.unwrap();
    let cases = [
        ("dead", "issue", json!({}), json!([1, "dead"])),
        ("dead", "void", json!({}), json!([1, "dead"])),
        ("dead", "audit", json!({}), json!([null, null])),
        ("other", "issue", json!({}), json!([null, null])),
        ("other", "issue", json!({ failing.to_string(): "orders.changed.v1" }), json!([null, "retrying"])),
    ];
    for (key, subscriber, earlier, expected) in cases {
        let question = json!({ "next_of_key": key, "subscribers": [subscriber], "earlier": earlier });
        let answer = wait::until("an answer", PATIENCE, || async {
            let asked = client.request("mesh.ctl.shop.explain", question.to_string().into()).await;
            body(&asked.map_err(|error| error.to_string())?)
        });
        let answer: Value = answer.await.unwrap();
        let blocker = &answer["behind"][subscriber];
        assert_eq!(json!([blocker["id"], blocker["why"]]), expected, "{question}");
    }
}
