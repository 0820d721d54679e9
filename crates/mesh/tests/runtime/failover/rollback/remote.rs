//! Tests rollback recovery for a program behind the sidecar that calls `mesh.claim`. The test plays that program.

use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex};

use envelope::EventType;
use futures_util::future::BoxFuture;
use mesh::remote::{Mode, RemoteSubscriber, RepliedEvent, Transport};
use mesh::{Failure, OrReject, Policy};
use sqlx::PgPool;
use uuid::Uuid;

use super::{Bed, LETTERS};
use crate::failover::wallet::{Billed, bill};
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
    fn send(&self, _: Uuid, event: String) -> BoxFuture<'_, Result<Vec<RepliedEvent>, Failure>> {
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
        mode: Mode::Claim,
        policy: Policy::default(),
        concurrency: NonZeroUsize::MIN,
        fairness: None,
        is_sandboxed: false,
        transport: Box::new(program.clone()),
    };
    let (bed, running) = Bed::with(service().subscribe_remote(subscriber), |_| {}).await;
    let (world, replica) = (&bed.world, bed.lagging().await);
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
