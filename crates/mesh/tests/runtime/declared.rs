//! A Rust service publishes only the events that it declares, with bodies that their schemas allow.

use std::time::Duration;

use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sqlx::migrate::{Migration, MigrationType};

use crate::probe::{Opened, SERVICE, opened, service};
use crate::world::{World, count, database};

#[derive(Debug, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "probe", key = id)]
struct RefundDue {
    #[schemars(regex(pattern = "^R-[0-9]+$"))]
    id: String,
    #[schemars(range(min = 1))]
    cents: i32,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "probe", key = id)]
struct Told {
    id: String,
}

fn refund_due(id: &str, cents: i32) -> RefundDue {
    RefundDue { id: id.to_owned(), cents }
}

async fn publish_by_number(tx: &mut Tx, number: u32) -> Result<Handled, Failure> {
    match number {
        0 => tx.publish(&refund_due("R-1", 1))?,
        1 => tx.publish(&refund_due("R-1", -200))?,
        2 => tx.start_flow(&refund_due("ann@example.org", 1))?,
        3 => tx.schedule(&refund_due("R-1", 0), Duration::from_secs(1)).await?,
        _ => tx.publish(&Told { id: "T-1".to_owned() })?,
    };
    Ok(Handled::Effect)
}

#[subscriber("refund", publishes![RefundDue])]
async fn refund(tx: &mut Tx, event: Opened) -> Result<Handled, Failure> {
    publish_by_number(tx, event.n).await
}

#[subscriber("unlisted")]
async fn unlisted(tx: &mut Tx, event: Opened) -> Result<Handled, Failure> {
    publish_by_number(tx, event.n).await
}

#[tokio::test]
async fn an_event_that_breaks_its_schema_or_is_undeclared_is_rejected() {
    for (service, emitter) in [
        (service().subscribe(Refund).event::<Told>(), "refund"),
        (service().subscribe(Unlisted).event::<RefundDue>(), "unlisted"),
    ] {
        let database = database().await;
        let bed = TestBed::new(service, database.pool().clone());
        for number in 0..5 {
            bed.deliver(&opened(u128::from(number) + 1, number)).await.unwrap();
        }
        let select = "select detail from mesh.dead_letter where reason = 'rejected' order by partition_key";
        let details: Vec<String> = sqlx::query_scalar(select).fetch_all(bed.pool()).await.unwrap();
        let undeclared = format!("`{emitter}` does not declare the event probe.told");
        let expected = ["body.cents", "body.id", "body.cents", &undeclared];
        assert_eq!(details.len(), expected.len(), "{details:?}");
        for (detail, expected) in details.iter().zip(expected) {
            assert!(detail.contains(expected) && !detail.contains("ann@"), "{detail}");
        }
        assert_eq!(count(bed.pool(), "select count(*) from mesh.outbox").await, 1);
    }
}

#[tokio::test]
async fn a_publisher_refuses_the_same_and_leaves_the_transaction_usable() {
    let database = database().await;
    let bed = TestBed::new(service().publisher("api", publishes![RefundDue]), database.pool().clone());
    let events = bed.publisher("api").unwrap();
    let mut tx = bed.pool().begin().await.unwrap();
    events.publish(&mut tx, &refund_due("R-1", -200)).await.unwrap_err();
    events.schedule(&mut tx, &refund_due("R-1", -200), Duration::from_secs(1)).await.unwrap_err();
    events.publish(&mut tx, &Told { id: "T-1".to_owned() }).await.unwrap_err();
    events.publish(&mut tx, &refund_due("R-1", 200)).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(count(bed.pool(), "select count(*) from mesh.outbox").await, 1);
}

/// The message with which the database refuses `mesh.publish` with these arguments; empty if it accepts them.
async fn sql_refusal(pool: &sqlx::PgPool, event: &str, body: &str, emitter: &str) -> String {
    let publish = sqlx::query("select mesh.publish('probe.' || $1, 'R-1', $2::json, emitter => $3)");
    let published = publish.bind(event).bind(body).bind(emitter).execute(pool).await;
    published.err().map_or_default(|error| error.to_string())
}

const REFUND: &str = r#"{"id": "R-1", "cents": 1}"#;

#[tokio::test]
async fn sql_publishes_only_what_a_build_of_a_rust_service_has_declared() {
    let world = World::start().await;
    let old_build = || service().publisher("api", publishes![RefundDue]);
    let old = world.run(old_build()).await;
    let (bed_database, _) = TestBed::start(old_build()).await.unwrap();
    for (event, body, emitter, expected) in [
        ("refund_due.v1", REFUND, "sql", ""),
        ("refund_due.v1", REFUND, "api", ""),
        ("refund_due.v1", REFUND, "apy", "the emitter apy does not declare probe.refund_due.v1: pass api"),
        ("refund_dew.v1", REFUND, "sql", "is not declared by the service, which declares probe.refund_due.v1"),
        ("refund_due.v2", REFUND, "sql", "probe.refund_due.v2 is not declared"),
        ("refund_due.v1", r#"{"garbage": true}"#, "sql", "body.cents is required"),
        ("refund_due.v1", r#"{"id": "R-1", "cents": 0}"#, "sql", "body.cents must be at least 1"),
        ("told.v1", REFUND, "sql", "probe.told.v1 is not declared"),
    ] {
        for pool in [world.pool(), bed_database.pool()] {
            let refusal = sql_refusal(pool, event, body, emitter).await;
            assert!(
                refusal.contains(expected) && refusal.is_empty() == expected.is_empty(),
                "{event} {body}: {refusal}"
            );
        }
    }

    // The next build replaces the event, and its migration publishes the new one. An old replica then restarts beside it.
    let mut migrations = crate::probe::migrations();
    let backfill = sqlx::SqlStr::from_static(r#"select mesh.publish('probe.told.v1', 'T-1', '{"id": "T-1"}')"#);
    migrations.migrations.to_mut().push(Migration::new(
        9_999,
        "backfill".into(),
        MigrationType::Simple,
        backfill,
        false,
    ));
    let new_build = Service::new(SERVICE, "new", migrations).event::<Told>();
    new_build.apply_migrations(world.pool()).await.unwrap();
    let new = world.run(new_build).await;
    old.stop().await.unwrap();
    let old = world.run(old_build()).await;
    for event in ["refund_due.v1", "told.v1"] {
        assert_eq!(sql_refusal(world.pool(), event, REFUND, "sql").await, "");
        assert!(sql_refusal(world.pool(), event, "{}", "sql").await.contains("is required"));
    }
    old.stop().await.unwrap();
    new.stop().await.unwrap();
}
