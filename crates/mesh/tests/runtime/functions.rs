//! The attributes pass their options and the struct's field on to the traits.

use std::time::Duration;

use sagamesh::http::Path;
use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use sagamesh::{DeadReason, Verdict};
use uuid::Uuid;

use crate::probe::{Answered, Opened, service};

const ONCE: Policy = Policy { attempts_max: 1, timeout: Duration::from_secs(7), ..Policy::DEFAULT };

#[subscriber("divide", policy = ONCE)]
async fn divide(divisor: &i32, tx: &mut Tx, _: Opened) -> Result<(), Failure> {
    sqlx::query("select 1 / $1").bind(divisor).execute(&mut *tx).await?;
    Ok(())
}

#[call("multiply", record = note_product, policy = ONCE, concurrency = 2)]
async fn multiply(factor: &u32, call: Call, received: &Received<Opened>) -> Result<u32, Failure> {
    Ok(factor * received.event.n * call.attempt)
}

async fn note_product(tx: &mut Tx, received: Received<Opened>, n: u32) -> Result<Handled, Failure> {
    tx.publish(&Answered { id: received.event.id, n })?;
    Ok(Handled::Effect)
}

#[operation("open", recorded = false, shares_transactions = true, personal = ["phone"], is_backlogged = always)]
async fn open(factor: &u32, _: &mut Tx, Path((id, n)): Path<(Uuid, u32)>, more: u32) -> Result<Reply, Problem> {
    Ok(Reply::ok(&(id, factor * n + more)))
}

async fn always(_: &sqlx::PgPool) -> sqlx::Result<bool> {
    Ok(true)
}

#[tokio::test]
async fn functions_get_their_fields_and_their_options() {
    let (_database, bed) = TestBed::start(service().subscribe(Divide(0)).subscribe_call(Multiply(6))).await.unwrap();
    let verdicts = bed.deliver(&Opened { id: Uuid::max(), n: 7 }).await.unwrap();
    assert_eq!(verdicts, [("divide", Verdict::Dead(DeadReason::AttemptsExhausted)), ("multiply", Verdict::Handled)]);
    assert_eq!(bed.published::<Answered>().await.unwrap()[0].1.n, 42);
    assert_eq!((Multiply(6).policy(), Multiply(6).concurrency().get()), (ONCE, 2));

    assert_eq!((Open::RECORDED, Open::SHARES_TRANSACTIONS, Open::ONLY_PUBLISHES), (false, true, false));
    assert_eq!(Open::PERSONAL, ["phone"]);
    assert!(Open(2).is_backlogged(bed.pool()).await.unwrap());
}

#[tokio::test]
async fn a_subscriber_that_reports_nothing_has_had_its_effect() {
    let (_database, bed) = TestBed::start(service().subscribe(Divide(1))).await.unwrap();
    let verdicts = bed.deliver(&Opened { id: Uuid::max(), n: 7 }).await.unwrap();
    assert_eq!(verdicts, [("divide", Verdict::Handled)]);
    let settled = sqlx::query_scalar::<_, Option<String>>("select no_effect from mesh.inbox");
    assert_eq!(settled.fetch_all(bed.pool()).await.unwrap(), [None]);
}
