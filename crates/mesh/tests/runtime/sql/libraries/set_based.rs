//! `mesh.apply_batch` stores what `mesh.apply` stores for each member alone, so a redo or a replay finds the same events.

use serde_json::{Value, json};
use sqlx::{PgConnection, PgPool};
use uuid::Uuid;

use super::{APPLY, CLAIM, REQUEST, TYPE, call, publish, state, tickets};
use crate::world::{database, execute};

const CLAIM_REQUESTS: &str = "select mesh.claim_requests($1)";
pub(super) const APPLY_BATCH: &str = "select mesh.apply_batch($1)";
pub(super) const NEWER: &str = "probe.answered.v2";

/// Everything that a member stores. A delay counts from the clock, so a due time is given in hours from now.
const STORED: &str = "select jsonb_pretty(jsonb_build_array(
    (select jsonb_agg(jsonb_build_array(bucket_group, event_id, subject, event_type, partition_key, key_version, headers::jsonb,
                                        convert_from(payload, 'UTF8')) order by seq) from mesh.outbox),
    (select jsonb_agg(jsonb_build_array(round(extract(epoch from least(due_at - now(), '1 day')) / 3600), event, partition_key, flow_id,
                                        cause_id, emitter, event_ids, subjects, event_types, headers::jsonb[], payloads) order by id)
     from mesh.scheduled),
    (select jsonb_agg(jsonb_build_array(event_id, subscriber) order by event_id) from mesh.inbox),
    (select jsonb_agg(jsonb_build_array(event_id, request) order by event_id) from mesh.request),
    (select jsonb_agg(jsonb_build_array(operation, key, fingerprint, root_id, status, headers::jsonb, body) order by key)
     from mesh.idempotency)))";

pub(super) async fn stored(db: &mut PgConnection) -> String {
    sqlx::query_scalar(STORED).fetch_one(db).await.unwrap()
}

pub(super) fn with(mut object: Value, more: &Value) -> Value {
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

pub(super) fn any(random: &mut fastrand::Rng, choices: &[Value]) -> Value {
    random.choice(choices).unwrap().clone()
}

/// Up to four effects on a few keys, two of which spell one UUID.
pub(super) fn random_effects(random: &mut fastrand::Rng) -> Value {
    let keys = ["k", "other", "0198c0de-0000-7000-8000-00000000abcd", "0198C0DE-0000-7000-8000-00000000ABCD"];
    let actions = [
        json!({}),
        json!({ "starts_flow": true }),
        json!({ "do": "schedule", "delay_ms": 0 }),
        json!({ "do": "schedule", "delay_ms": 7_200_000 }),
        json!({ "do": "schedule", "due_at": "2999-01-01T00:00:00.123Z" }),
    ];
    let extras = [
        json!({}),
        json!({ "revision": 3, "context": { "tenant": "other", "zone": "eu" } }),
        json!({ "type": NEWER, "older": [{ "type": TYPE, "revision": 2, "data": { "old": true } }] }),
    ];
    let effect = |random: &mut fastrand::Rng| {
        let key = random.choice(keys).unwrap();
        if random.u8(..6) == 0 {
            return json!({ "do": "cancel", "event": "probe.answered", "key": key });
        }
        let event = with(publish(&json!({ "n": random.u8(..), "text": "é\"\\\n" })), &json!({ "key": key }));
        with(with(event, &any(random, &actions)), &any(random, &extras))
    };
    (0..random.usize(..5)).map(|_| effect(random)).collect()
}

#[tokio::test]
async fn a_batch_of_deliveries_stores_what_each_would_alone() {
    let database = database().await;
    let causes = [
        json!({}),
        json!({ "hops": 5, "traceparent": format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16)) }),
        json!({ "inherited": { "ce-ctxtenant": "acme", "ce-duetime": "2020-01-01T00:00:00.000Z" } }),
    ];
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        let cause = with(any(&mut random, &causes), &json!({ "publishes": [TYPE, NEWER] }));
        let members = [(); 3].map(|()| json!({ "effects": random_effects(&mut random) }));

        let mut tx = database.pool().begin().await.unwrap();
        let list = tickets(&mut tx, &[7, 8, 9], cause).await;
        call(&mut tx, CLAIM, list.clone()).await.unwrap();
        call(&mut tx, APPLY_BATCH, json!(members)).await.unwrap();
        let together = stored(&mut tx).await;
        tx.rollback().await.unwrap();

        let mut tx = database.pool().begin().await.unwrap();
        for (place, member) in members.iter().enumerate() {
            call(&mut tx, CLAIM, json!([list[place]])).await.unwrap();
            call(&mut tx, APPLY, json!({ "effects": [member["effects"]] })).await.unwrap();
        }
        assert_same(&together, &stored(&mut tx).await, seed);
        tx.rollback().await.unwrap();
    }
}

pub(super) fn assert_same(one: &str, other: &str, seed: u64) {
    let difference = one.lines().zip(other.lines()).find(|(one, other)| one != other);
    assert!(one == other, "seed {seed}: {difference:?}\none way: {one}\nthe other: {other}");
}

pub(super) fn request(key: &str) -> Value {
    json!({ "operation": "open", "route": "POST /{id}", "path": { "id": "7" }, "body": { "n": 1 }, "idempotency_key": key })
}

/// Runs a request alone, under the random id that it had in its batch.
async fn run_alone(db: &mut PgConnection, request: &Value, member: &Value, root: Uuid) {
    call(db, REQUEST, request.clone()).await.unwrap();
    let adopt = "select set_config('mesh.delivery', jsonb_set(current_setting('mesh.delivery')::jsonb, '{root}', to_jsonb($1))::text, true)";
    sqlx::query(adopt).bind(root).execute(&mut *db).await.unwrap();
    if let Some(flow) = member["flow"].as_str() {
        sqlx::query("select mesh.continue_flow($1)").bind(flow).execute(&mut *db).await.unwrap();
    }
    call(db, APPLY, json!({ "effects": [member["effects"]], "reply": member["reply"] })).await.unwrap();
}

#[tokio::test]
async fn a_batch_of_requests_stores_what_each_would_alone() {
    let database = database().await;
    let options = [json!({}), json!({ "recorded": true, "context": { "tenant": "acme" } })];
    let outcomes = [
        json!({ "reply": { "status": 204 }, "flow": "earlier" }),
        json!({ "reply": { "status": 201, "location": "/7", "awaiting": "k", "body": { "id": 7 } } }),
    ];
    for seed in 0..30 {
        let mut random = fastrand::Rng::with_seed(seed);
        let requests = ["a", "\"b\"", "c"].map(|key| with(request(key), &any(&mut random, &options)));
        let members =
            [(); 3].map(|()| with(any(&mut random, &outcomes), &json!({ "effects": random_effects(&mut random) })));

        let mut tx = database.pool().begin().await.unwrap();
        call(&mut tx, CLAIM_REQUESTS, json!(requests)).await.unwrap();
        call(&mut tx, APPLY_BATCH, json!(members)).await.unwrap();
        let together = stored(&mut tx).await;
        let roots = sqlx::query_scalar(
            "select root_id from unnest(array['a', 'b', 'c']) as header join mesh.idempotency
             on key = 'restored ' || mesh.digest(convert_to(concat_ws(chr(31), 'mesh/http', 'open', header), 'UTF8')) order by header",
        );
        let roots: Vec<Uuid> = roots.fetch_all(&mut *tx).await.unwrap();
        tx.rollback().await.unwrap();

        let mut tx = database.pool().begin().await.unwrap();
        for (place, request) in requests.iter().enumerate() {
            run_alone(&mut tx, request, &members[place], roots[place]).await;
        }
        assert_same(&together, &stored(&mut tx).await, seed);
        tx.rollback().await.unwrap();
    }
}

/// Which of the requests a batch claims.
async fn claimed(pool: &PgPool, keys: &[&str]) -> Vec<bool> {
    let mut tx = pool.begin().await.unwrap();
    let claims = call(&mut tx, CLAIM_REQUESTS, keys.iter().map(|key| request(key)).collect()).await.unwrap();
    tx.rollback().await.unwrap();
    claims.as_array().unwrap().iter().map(Value::is_object).collect()
}

#[tokio::test]
async fn a_batch_claims_no_key_that_is_repeated_in_use_or_answered_and_nothing_during_a_recovery() {
    let database = database().await;
    let pool = database.pool();
    assert_eq!(claimed(pool, &["a", "\"a\"", "b", ""]).await, [true, false, true, false]);

    let mut alone = pool.begin().await.unwrap();
    call(&mut alone, REQUEST, request("a")).await.unwrap();
    assert_eq!(claimed(pool, &["a", "b"]).await, [false, true]);
    call(&mut alone, APPLY, json!({ "effects": [[]], "reply": { "status": 204 } })).await.unwrap();
    alone.commit().await.unwrap();
    assert_eq!(claimed(pool, &["a", "b"]).await, [false, true]);

    execute(pool, "update mesh.history set checkpoint = '{}', incarnation = 'another', lineage = 'another'").await;
    assert_eq!(claimed(pool, &["b", "c"]).await, [false, false]);
}

#[tokio::test]
async fn no_batch_of_requests_commits_before_it_is_applied() {
    let database = database().await;
    let mut tx = database.pool().begin().await.unwrap();
    call(&mut tx, CLAIM_REQUESTS, json!([request("a"), request("b")])).await.unwrap();
    let error = state(tx.commit().await.unwrap_err());
    assert!(error.starts_with("2D000 "), "{error}");
}

#[tokio::test]
async fn an_effect_that_would_be_rejected_alone_fails_its_batch() {
    let database = database().await;
    for (cause, fault) in [
        (json!({}), json!({ "type": "probe.opened.v1" })),
        (json!({}), json!({ "key": "a b" })),
        (json!({}), json!({ "data": { "text": "x".repeat(64 * 1024) } })),
        (json!({}), json!({ "data": { "text": "\u{0}" } })),
        (json!({}), json!({ "context": { "Tenant": "a" } })),
        (json!({}), json!({ "do": "schedule" })),
        (json!({ "hops": 32 }), json!({})),
        (json!({ "server": "1" }), json!({})),
    ] {
        let mut tx = database.pool().begin().await.unwrap();
        let list = tickets(&mut tx, &[7, 8], cause.clone()).await;
        call(&mut tx, CLAIM, list).await.unwrap();
        let members = json!([{ "effects": [] }, { "effects": [with(publish(&json!({})), &fault)] }]);
        let error = call(&mut tx, APPLY_BATCH, members).await.unwrap_err();
        assert!(error.starts_with("22023 "), "{cause} {fault}: {error}");
    }
}
