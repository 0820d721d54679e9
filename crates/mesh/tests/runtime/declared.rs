//! A Rust service publishes only the events that it declares, with bodies that their schemas allow.

use std::time::Duration;

use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::probe::{Opened, opened, service};
use crate::world::{count, database};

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
