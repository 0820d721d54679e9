//! The scalar path of a lone delivery or request stores the same rows and gives the same refusals as the general path.

use fastrand::Rng;
use serde_json::{Value, json};
use sqlx::{Acquire, PgConnection};

use super::set_based::{NEWER, any, assert_same, random_effects, request, stored, with};
use super::{APPLY, CLAIM, REQUEST, TYPE, call, publish, state, tickets};
use crate::world::{database, execute};

const UUID: &str = "0198c0de-0000-7000-8000-00000000abcd";
const SEEDS: u64 = 400;

/// The rows that `stored` leaves out, and the headers as they are spelled.
const MORE_ROWS: &str = "select jsonb_pretty(jsonb_build_array(
    (select jsonb_agg(headers order by seq) from mesh.outbox),
    (select jsonb_agg(k order by partition_key) from mesh.key_version k),
    (select jsonb_agg(content) from mesh.inbox),
    (select jsonb_agg(event_id) from mesh.delivery_attempt),
    (select jsonb_agg(jsonb_build_array(saga, key, state::text, version, steps, quiet_from = now(), keyed_by_field) order by key)
     from mesh.saga_state),
    (select jsonb_agg(jsonb_build_array(saga, subscriber, event_id, key, state::text, version, steps)) from mesh.saga_step),
    (select jsonb_agg(name) from pg_cursors where is_holdable),
    (select jsonb_agg(objid order by objid) from pg_locks where locktype = 'advisory' and pid = pg_backend_pid()),
    (select jsonb_agg(coalesce(current_setting(name, true), ''))
     from unnest('{mesh.delivery,mesh.deliveries,idle_in_transaction_session_timeout}'::text[]) as name)))";

/// A trigger publishes like this, before or after the library's call.
const TRIGGER: &str = "select mesh.publish('probe.answered.v1', 'k', '{}')::text";

/// Statements that may run before the claim.
const BEFORE: [&str; 12] = [
    "insert into mesh.inbox (event_id, subscriber) values ('00000000-0000-0000-0000-000000000007', 'note')",
    "insert into mesh.delivery_attempt (event_id, subscriber, attempts) values ('00000000-0000-0000-0000-000000000007', 'note', 1)",
    "insert into mesh.subscriber (name, paused_at) values ('note', now())",
    "insert into mesh.rebuild (subscriber, requested_by, reason) values ('note', '', '')",
    "insert into mesh.dead_letter (subscriber, event_id, event_type, partition_key, state, reason, detail, attempts, subject, headers,
                                   payload, stream_sequence, build)
     values ('note', gen_random_uuid(), '', 'k', 'dead', 'diverged', '', 1, '', '', '', 1, '');
     insert into mesh.held_event select event_id, subscriber, event_id, 'probe.answered.v1', 'k', '{}', 1 from mesh.dead_letter",
    "insert into mesh.saga_state (saga, key, state, steps) select 's', key, '{}', 3 from unnest('{k,0198c0de-0000-7000-8000-00000000abcd}'::text[]) as key",
    "insert into mesh.saga_state (saga, key, state, quiet_from) values ('s', '0198C0DE-0000-7000-8000-00000000ABCD', '{}', now())",
    "insert into mesh.scheduled (due_at, event, partition_key, flow_id, cause_id, emitter, event_ids, subjects, event_types, headers, payloads)
     select now() + '1 hour', 'probe.answered', key, id, id, 'probe/note@1', '{}', '{}', '{}', '{}', '{}'
     from unnest('{k,0198C0DE-0000-7000-8000-00000000ABCD}'::text[]) as key, cast('00000000-0000-0000-0000-000000000001' as uuid) as id",
    "insert into mesh.key_version values ('k', 41)",
    "update mesh.declared_event set emitters = '{another}'",
    "select mesh.set_context('tenant', 'acme')",
    "set local idle_in_transaction_session_timeout = '1h'",
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Path {
    Scalar,
    General,
}

#[derive(Debug)]
struct Case {
    before: Vec<&'static str>,
    /// Fields of the delivery's ticket, or the request.
    claim: Value,
    has_trigger: bool,
    work: Value,
    /// The state, version and end that a step leaves.
    outcome: Value,
}

/// Most cases are ordinary in all but one or two respects.
fn seldom(random: &mut Rng, choices: &[Value]) -> Value {
    if random.u8(..3) == 0 { any(random, choices) } else { json!({}) }
}

fn effects(random: &mut Rng) -> Value {
    let unusual = [
        json!({ "type": NEWER, "revision": 3 }),
        json!({ "type": "probe.opened.v1" }),
        json!({ "type": "other.answered.v1" }),
        json!({ "key": "a\\b" }),
        json!({ "key": "a b" }),
        json!({ "key": "00000000-0000-0000-0000-000000000000" }),
        json!({ "revision": 70_000 }),
        json!({ "do": "shout" }),
        json!({ "delay_ms": 5 }),
        json!({ "starts_flow": false }),
        json!({ "data": { "n": "1" } }),
        json!({ "data": { "n": null } }),
        json!({ "data": { "text": "é\"\n" } }),
        json!({ "data": { "text": "\u{0}" } }),
        json!({ "data": [] }),
    ];
    let event = with(publish(&json!({ "n": 1 })), &json!({ "key": random.choice(["k", UUID]) }));
    match random.u8(..12) {
        0 => json!([[]]),
        1 => any(random, &[json!([]), json!([[], []]), json!([[7]]), json!({ "0": [] }), json!([event])]),
        2 | 3 => json!([random_effects(random)]),
        _ => json!([[with(event, &seldom(random, &unusual))]]),
    }
}

fn delivery(random: &mut Rng, incarnation: &str) -> Value {
    let unusual = [
        json!({ "attempt": 2 }),
        json!({ "server": "1" }),
        json!({ "incarnation": "another" }),
        json!({ "batch": 500 }),
        json!({ "hops": 31 }),
        json!({ "hops": 32 }),
        json!({ "emitter": "note" }),
        json!({ "emitter": "note@a\\b" }),
        json!({ "emitter": "note@a b" }),
        json!({ "subscriber": null }),
        json!({ "gave_up": "late" }),
        json!({ "inherited": { "ce-ctxtenant": "acme" } }),
        json!({ "redo": { "time": null, "events": [] } }),
    ];
    let key = random.choice(["k", "K", UUID, &UUID.to_uppercase()]).unwrap().to_owned();
    let fields = any(random, &[json!([]), json!(["id"])]);
    let step = json!({ "step": { "saga": "s", "key": key, "subscribers": ["note"], "keyed_by_field": fields } });
    let mut ticket = json!({ "publishes": [TYPE, NEWER], "key": key });
    for optional in [step, json!({ "incarnation": incarnation }), traced()] {
        ticket = if random.u8(..3) > 0 { with(ticket, &optional) } else { ticket };
    }
    with(ticket, &seldom(random, &unusual))
}

fn traced() -> Value {
    json!({ "traceparent": format!("00-{}-{}-01", "a".repeat(32), "b".repeat(16)) })
}

impl Case {
    fn random(random: &mut Rng, incarnation: &str) -> Self {
        let requests = [
            json!({ "recorded": true }),
            json!({ "idempotency_key": null }),
            json!({ "context": { "tenant": "acme" } }),
            json!({ "route": null }),
            traced(),
        ];
        let claim = if random.u8(..3) == 0 {
            with(request("a"), &any(random, &requests))
        } else {
            delivery(random, incarnation)
        };
        let reply = any(random, &[json!({ "status": 204 }), json!({ "status": 201, "body": { "id": 7 } })]);
        let states = [json!({ "paid": true }), json!({ "name": "é" }), json!({}), Value::Null];
        Self {
            before: BEFORE.into_iter().filter(|_| random.u8(..12) == 0).collect(),
            claim,
            has_trigger: random.u8(..8) == 0,
            work: json!({ "effects": effects(random), "reply": with(reply, &seldom(random, &[json!({ "status": 7 })])) }),
            outcome: json!({ "state": any(random, &states), "version": random.u8(1..3), "ended": random.bool() }),
        }
    }

    /// Returns each answer and all that was stored, or the refusal.
    async fn run(&self, db: &mut PgConnection, path: Path) -> Result<String, String> {
        for statement in &self.before {
            sqlx::raw_sql(*statement).execute(&mut *db).await.unwrap();
        }
        let mut claim = self.claim(db, path).await?;
        let mut is_joined = false;
        let mut locked = Value::Null;
        if claim.is_object() && self.claim.get("step").is_some() {
            let joined = claim.as_object_mut().unwrap().remove("saga");
            is_joined = joined.is_some();
            locked = match joined {
                Some(joined) => joined,
                None => select(db, "select mesh.lock_saga()", &[]).await?.parse().unwrap(),
            };
        }
        if self.has_trigger {
            select(db, TRIGGER, &[]).await?;
        }
        let applied = self.apply(db, path, &locked, is_joined).await?;
        let rows = stored(db).await + &select(db, MORE_ROWS, &[]).await?;
        // A deferred trigger's event has to get the next id. Without a cause, its id would be random.
        let is_caused = !select(db, "select current_setting('mesh.delivery')", &[]).await?.is_empty();
        let later = if is_caused { select(db, TRIGGER, &[]).await } else { Ok(String::new()) };
        Ok(format!("{claim}\n{locked}\n{applied}\n{rows}\n{later:?}"))
    }

    async fn claim(&self, db: &mut PgConnection, path: Path) -> Result<Value, String> {
        if self.claim.get("operation").is_some() {
            // A rerun would get no key and no record, so the request's random id is replaced instead.
            let fix = "select set_config('mesh.delivery', jsonb_set(current_setting('mesh.delivery')::jsonb, '{root}', to_jsonb($1))::text, true)";
            call(db, REQUEST, self.claim.clone()).await?;
            return select(db, fix, &[UUID]).await.map(|_| Value::Null);
        }
        let list = tickets(db, &[7], self.claim.clone()).await;
        let function = if path == Path::Scalar { CLAIM } else { "select mesh.claim_general($1)" };
        Ok(call(db, function, list).await?[0].take())
    }

    async fn apply(
        &self,
        db: &mut PgConnection,
        path: Path,
        locked: &Value,
        is_joined: bool,
    ) -> Result<String, String> {
        let work = self.work.to_string();
        if is_joined {
            let outcome = with(self.outcome.clone(), &json!({ "key": locked["key"] })).to_string();
            return select(db, "select mesh.apply_step($1, $2)", &[&work, &outcome]).await;
        }
        let applied =
            select(db, if path == Path::Scalar { APPLY } else { "select mesh.apply_general($1)" }, &[&work]).await?;
        if let Some(key) = locked["key"].as_str() {
            let [state, version, ended] = ["state", "version", "ended"].map(|name| self.outcome[name].to_string());
            select(db, "select mesh.save_saga($1, $2, $3, $4)", &[key, &state, &version, &ended]).await?;
        }
        Ok(applied)
    }
}

async fn select(db: &mut PgConnection, statement: &'static str, arguments: &[&str]) -> Result<String, String> {
    let query = arguments.iter().fold(sqlx::query_scalar(statement), |query, argument| query.bind(*argument));
    query.fetch_one(db).await.map_err(state)
}

async fn outcome(db: &mut PgConnection, case: &Case, path: Path) -> Result<String, String> {
    let mut tx = db.begin().await.unwrap();
    let outcome = case.run(&mut tx, path).await;
    tx.rollback().await.unwrap();
    outcome
}

const DECLARE: &str = r#"insert into mesh.declaration default values;
    insert into mesh.declared_event select 'probe.answered.v' || major, '{open}', '{"fields": [{"name": "n", "type": "integer"}]}'
    from generate_series(1, 2) as major"#;

#[tokio::test]
async fn both_paths_store_the_same_rows_and_give_the_same_refusals() {
    let database = database().await;
    execute(database.pool(), DECLARE).await;
    let mut db = database.pool().acquire().await.unwrap();
    let incarnation = select(&mut db, "select mesh.incarnation()", &[]).await.unwrap();
    let mut refused = 0;
    for seed in 0..SEEDS {
        let case = Case::random(&mut Rng::with_seed(seed), &incarnation);
        match (outcome(&mut db, &case, Path::Scalar).await, outcome(&mut db, &case, Path::General).await) {
            (Ok(scalar), Ok(general)) => assert_same(&scalar, &general, seed),
            (scalar, general) => {
                assert_eq!(scalar, general, "seed {seed}: {case:?}");
                refused += 1;
            }
        }
    }
    assert!((SEEDS / 5..SEEDS * 3 / 5).contains(&refused), "{refused} of {SEEDS} cases were refused");
}

/// Otherwise the other test could compare the general path with itself.
#[tokio::test]
async fn an_ordinary_delivery_step_and_request_need_no_general_routine() {
    let database = database().await;
    execute(database.pool(), DECLARE).await;
    execute(database.pool(), "drop function mesh.claim_general, mesh.apply_general, mesh.lock_sagas, mesh.save_sagas")
        .await;
    let mut db = database.pool().acquire().await.unwrap();
    let step = json!({ "step": { "saga": "s", "key": UUID, "subscribers": ["note"], "keyed_by_field": [] } });
    for claim in [traced(), step, with(request("a"), &json!({ "recorded": true }))] {
        for (effects, ended) in [(json!([]), false), (json!([publish(&json!({ "n": 1, "text": "é\n" }))]), true)] {
            let work = json!({ "effects": [effects], "reply": { "status": 204 } });
            let left = json!({ "state": {}, "version": 1, "ended": ended });
            let case = Case { before: Vec::new(), claim: claim.clone(), has_trigger: false, work, outcome: left };
            outcome(&mut db, &case, Path::Scalar).await.unwrap();
        }
    }
}
