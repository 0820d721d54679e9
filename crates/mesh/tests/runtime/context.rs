//! Every event of a flow inherits the context of its request.

use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use sagamesh::{DeadReason, Verdict};
use serde_json::json;
use uuid::Uuid;

use crate::fixtures::ask::Ask;
use crate::fixtures::operator::Operator;
use crate::fixtures::schedules::AnswerLater;
use crate::fixtures::tenant::{TENANT, noting, of_tenant, open};
use crate::probe::{Answered, Opened, service};
use crate::world::{World, count, database, execute};

/// Answers with the sum of all rows that it can see. The test's own role is a superuser, which no policy binds.
#[subscriber("sum")]
async fn sum(tx: &mut Tx, Opened { id, .. }: Opened) -> Result<Handled, Failure> {
    let enter = "select set_config('app.tenant', $1, true), set_config('role', 'pg_read_all_data', true)";
    sqlx::query(enter).bind(tx.context(TENANT)?.to_string()).execute(&mut *tx).await?;
    let sum: i64 = sqlx::query_scalar("select sum(n)::bigint from effect").fetch_one(&mut *tx).await?;
    sqlx::query("set local role none").execute(&mut *tx).await?;
    tx.publish(&Answered { id, n: sum.try_into()? })?;
    Ok(Handled::Effect)
}

struct AnswerMany;

impl BatchSubscriber for AnswerMany {
    type Event = Opened;
    const NAME: &'static str = "answer-many";

    async fn handle(&self, tx: &mut Tx, batch: &[Received<Opened>]) -> Result<Vec<Handled>, Failure> {
        for Received { event, metadata, .. } in batch {
            tx.publish_for(metadata, &Answered { id: event.id, n: metadata.context(TENANT)? })?;
        }
        Ok(vec![Handled::Effect; batch.len()])
    }
}

/// Waits for this many events, and checks that each has its `n` as its tenant.
async fn assert_tenants(world: &World, events: i64) {
    world.until_count("select count(*) from mesh.outbox_sent", events).await;
    for message in world.stored().await {
        let Answered { n, .. } = serde_json::from_slice(&message.body).unwrap();
        assert_eq!(message.header("ce-ctxtenant"), n.to_string(), "{}", message.header("ce-emitter"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn context_passes_through_schedules_calls_batches_and_a_redrive() {
    let world = World::start().await;
    execute(world.pool(), "alter table effect add constraint fault check (n <> 10)").await;
    let service = noting().subscribe(AnswerLater).subscribe_call(Ask::new()).subscribe_batch(AnswerMany);
    let running = world.run(service).await;
    assert_eq!(futures_util::future::join_all((10..30).map(|tenant| open(&running, tenant, tenant))).await, [204; 20]);
    assert_eq!(
        [open(&running, 10, 10).await, open(&running, 11, 11).await, open(&running, "x", 1).await],
        [204, 204, 400]
    );

    world.until_count("select count(*) from mesh.dead_letter", 1).await;
    execute(world.pool(), "alter table effect drop constraint fault").await;
    Operator::of(&world).await.redrive(json!({ "subscriber": "note" }), 1).await;
    assert_tenants(&world, 20 * 5).await;
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_level_security_shows_each_handler_only_the_rows_of_its_tenant() {
    let world = World::start().await;
    let secured =
        "insert into effect (event_id, key, n) select gen_random_uuid(), gen_random_uuid(), generate_series(1, 40);
                   alter table effect enable row level security;
                   create policy tenant on effect using (n = current_setting('app.tenant')::bigint)";
    execute(world.pool(), secured).await;
    let mesh = service().subscribe(Sum).start(world.config(), world.pool()).await.unwrap();
    // One commit, so that the deliveries of different tenants arrive together and share transactions.
    let mut tx = world.pool().begin().await.unwrap();
    for n in 1..=40 {
        let events = mesh.publisher("api").with_context(of_tenant(n));
        events.publish(&mut tx, &Opened { id: Uuid::from_u128(n.into()), n }).await.unwrap();
    }
    tx.commit().await.unwrap();
    assert_tenants(&world, 40 * 2).await;
    mesh.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_event_without_a_required_value_is_dead_lettered_with_its_name() {
    let database = database().await;
    let bed = TestBed::new(noting(), database.pool().clone());
    let opened = Opened { id: Uuid::from_u128(1), n: 1 };
    assert_eq!(bed.deliver_with_context(&opened, &of_tenant(7)).await.unwrap(), [("note", Verdict::Handled)]);
    assert_eq!(bed.deliver(&opened).await.unwrap(), [("note", Verdict::Dead(DeadReason::Rejected))]);
    let named = "select count(*) from mesh.dead_letter d where d::text like '%the context has no value `tenant`%'";
    assert_eq!(count(database.pool(), named).await, 1);
}

#[tokio::test]
async fn a_replay_gives_the_request_and_its_handlers_their_context() {
    let database = database().await;
    let root = Uuid::from_u128(7);
    let id = envelope::ids::derive_named(root, "probe/open", "thing");
    let line = |event_id: Uuid, name: &str, emitter: &str, cause: Option<Uuid>| {
        json!({
            "specversion": "1.0", "id": event_id, "source": "urn:mesh:probe", "type": format!("probe.{name}.v1"),
            "subject": id, "time": "2026-01-31T09:30:00.000Z", "emitter": emitter, "causationid": cause,
            "ctxtenant": "5", "data": { "id": id, "n": 5 },
        })
    };
    let answered = line(envelope::ids::derive(root, "probe/note", 0), "answered", "probe/note@0", Some(root));
    let folder = sagamesh_testkit::scratch::dir("context").unwrap();
    let file = folder.path().join("flow.jsonl");
    std::fs::write(&file, format!("{}\n{answered}\n", line(root, "opened", "probe/open@0", None))).unwrap();
    let bed = TestBed::new(noting(), database.pool().clone());
    bed.replay(&file).await.unwrap();
    assert_eq!(bed.published::<Opened>().await.unwrap()[0].0.context(TENANT), Ok(5));
    assert_eq!(bed.published::<Answered>().await.unwrap()[0].0.context(TENANT), Ok(5));
}
