//! Tests rollback recovery for a program behind the sidecar that claims its deliveries. The test plays that program.

use std::sync::{Arc, Mutex};

use envelope::EventType;
use futures_util::future::BoxFuture;
use sagamesh::remote::{HandlerKind, Mode, Options, Post, RemoteSubscriber, ReplyEvent, Transport};
use sagamesh::{Failure, OrReject};
use serde_json::{Value, json};
use sqlx::PgPool;

use super::{Bed, LETTERS};
use crate::failover::wallet::{Billed, bill};
use crate::fixtures::library::on_library;
use crate::probe::{Answered, service};
use crate::world::execute;

const EFFECTS: &str = "select count(*) from effect";
const HANDLE: &str = "
    with claimed as materialized (select ($1::jsonb ->> 'subject')::uuid as key where mesh.claim($1::jsonb ->> 'delivery')),
         written as (insert into effect (event_id, key, n) select key, key, 1 from claimed)
    select mesh.publish('probe.answered.v1', key, $2::json) from claimed where $2 is not null";

#[derive(Clone, Default)]
struct Program(Arc<Mutex<State>>);

#[derive(Clone, Default)]
struct State {
    pool: Option<PgPool>,
    /// The body that it publishes, if any.
    body: Option<&'static str>,
}

impl Transport for Program {
    fn post(&self, Post { event, .. }: Post) -> BoxFuture<'_, Result<Vec<ReplyEvent>, Failure>> {
        let State { pool, body } = self.0.lock().unwrap().clone();
        Box::pin(async move {
            sqlx::query(HANDLE).bind(event).bind(body).execute(&pool.unwrap()).await.map(|_| Vec::new()).or_reject()
        })
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test]
async fn a_lost_claim_is_posted_again_and_commits_only_with_the_events_that_it_published() {
    let program = Program::default();
    let subscriber = RemoteSubscriber {
        name: "pay",
        event: Box::leak(Box::new(EventType::of::<Billed>())),
        older_majors: &[],
        publishes: vec![EventType::of::<Answered>()],
        kind: HandlerKind::Webhook(Mode::Claim),
        options: Options::DEFAULT,
        is_sandboxed: false,
        transport: Box::new(program.clone()),
    };
    let (bed, running) = Bed::with(service().subscribe_remote(subscriber), |_| {}).await;
    let world = &bed.world;
    let replica = bed.lagging().await;
    let publishes = |body| *program.0.lock().unwrap() = State { pool: Some(world.pool().clone()), body };
    publishes(Some(r#"{"a":1}"#));
    bill(world, 1, 0).await;
    bed.until_settled(2).await;
    publishes(None);
    bill(world, 2, 0).await;
    bed.until_settled(3).await;

    bed.fail_over(replica).await;

    world.until_count(EFFECTS, 1).await;
    world.until_count("select count(*) from mesh.dead_letter where reason = 'diverged'", 1).await;
    let redrive = "update mesh.dead_letter set state = 'parked', reason = 'retrying'";
    for (body, refused) in [
        (None, "select count(*) from mesh.dead_letter where detail ~ 'has not published again'"),
        (Some(r#"{"a":2}"#), "select count(*) from mesh.dead_letter where detail ~ 'is held after a rollback'"),
    ] {
        publishes(body);
        execute(world.pool(), redrive).await;
        world.until_count(refused, 1).await;
        assert_eq!(world.count(EFFECTS).await, 1);
    }
    publishes(Some(r#"{"a": 1}"#));
    execute(world.pool(), redrive).await;
    world.until_count(LETTERS, 0).await;
    assert_eq!(world.count(EFFECTS).await, 2);
    assert_eq!(world.count("select (select count(*) from mesh.outbox) + count(*) from mesh.outbox_sent").await, 1);
    running.stop().await.unwrap();
}

/// Handles a bill as a library does. It publishes unless the amount is 0, and for the amount 2 with the changeable `body`.
async fn handle_in_library(program: Program, event: Value) -> sqlx::Result<Value> {
    let State { pool, body } = program.0.lock().unwrap().clone();
    let publish =
        |data| json!([{ "do": "publish", "type": "probe.answered.v1", "key": event["subject"], "data": data }]);
    let effects = match event["data"]["amount"].as_u64() {
        Some(0) => json!([]),
        Some(2) => publish(json!({ "note": body })),
        _ => publish(json!({})),
    };
    let mut tx = pool.unwrap().begin().await?;
    sqlx::query("select mesh.claim_all($1)").bind(json!([event["delivery"]]).to_string()).execute(&mut *tx).await?;
    let insert = sqlx::query("insert into effect (event_id, key, n) values ($1::uuid, $1::uuid, 1)");
    insert.bind(event["subject"].as_str()).execute(&mut *tx).await?;
    sqlx::query("select mesh.apply($1)").bind(json!({ "effects": [effects] }).to_string()).execute(&mut *tx).await?;
    tx.commit().await.map(|()| Value::Null)
}

#[tokio::test]
async fn the_lost_claims_of_a_library_are_redone_without_republishing_and_a_diverging_one_is_held() {
    let program = Program::default();
    let kind = HandlerKind::LibraryClaim;
    let played = program.clone();
    let service = on_library::<Billed, _>(kind, move |event| handle_in_library(played.clone(), event));
    let (bed, running) = Bed::with(service, |_| {}).await;
    let world = &bed.world;
    let replica = bed.lagging().await;
    let notes = |body| *program.0.lock().unwrap() = State { pool: Some(world.pool().clone()), body: Some(body) };
    notes("before");
    for (key, amount) in [(1, 1), (1, 0), (1, 1), (2, 2)] {
        bill(world, key, amount).await;
    }
    bed.until_settled(7).await;
    notes("after");

    bed.fail_over(replica).await;

    world.until_count(EFFECTS, 3).await;
    let held = "select count(*) from mesh.dead_letter where reason = 'diverged' and detail ~ 'has not published again'";
    assert_eq!((world.count(held).await, world.count(LETTERS).await), (1, 1));
    bill(world, 1, 1).await;
    bed.until_settled(9).await;
    assert_eq!(Vec::from_iter(bed.published_versions(1).await.into_iter().map(|(_, version)| version)), [1, 2, 3]);
    assert_eq!(world.count("select count(*) from mesh.outbox_sent").await, 4, "none was published twice");
    running.stop().await.unwrap();
}
