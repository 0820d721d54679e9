//! The code of `docs/guides/requests.md` and `docs/guides/calls-and-time.md`: a service that takes a trip's payment.

use std::time::Duration;

use sagamesh::clock::{Clock, System};
use sagamesh::prelude::*;
use sagamesh::testing::TestBed;
use sagamesh_testkit::TestDatabase;
use serde_json::json;
use uuid::Uuid;

const TABLE: &str =
    "create table payment (trip_id uuid primary key, tenant text, charge_id text, is_paid boolean default false)";

/// A traveller wants to pay for a trip.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "cashier", key = trip_id)]
struct PaymentRequested {
    /// The trip.
    trip_id: Uuid,
    /// The price.
    cents: u32,
}

/// The provider has refused the card.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "cashier", key = trip_id)]
struct CardDeclined {
    /// The trip.
    trip_id: Uuid,
}

/// The provider has not answered, and may have charged the card.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "cashier", key = trip_id)]
struct ChargeAbandoned {
    /// The trip.
    trip_id: Uuid,
}

/// A charge has to be voided, if the provider has it.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "cashier", key = trip_id)]
struct VoidRequested {
    /// The trip.
    trip_id: Uuid,
    /// The idempotency key of the charge.
    charge_key: Uuid,
}

/// The money has arrived.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "cashier", key = trip_id)]
struct PaymentReceived {
    /// The trip.
    trip_id: Uuid,
}

/// The time for paying is over.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "cashier", key = trip_id)]
struct PaymentDue {
    /// The trip.
    trip_id: Uuid,
}

/// The money has not arrived in time.
#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema, sagamesh_contracts::Event)]
#[event(domain = "cashier", key = trip_id)]
struct PaymentMissed {
    /// The trip.
    trip_id: Uuid,
}

#[derive(Clone, serde::Deserialize)]
struct NewPayment {
    trip_id: Uuid,
    cents: u32,
}

const TENANT: ContextKey<String> = ContextKey::new("tenant");

fn tenant(request: &RequestHead) -> Result<FlowContext, Problem> {
    Ok(FlowContext::new().with(TENANT, &request.header("x-tenant")?)?)
}

#[operation("request-payment", publishes![PaymentRequested], context = tenant, outcome = paid)]
async fn request_payment(tx: &mut Tx, body: NewPayment) -> Result<Reply, Problem> {
    let insert = sqlx::query("insert into payment (trip_id, tenant) values ($1, $2)");
    insert.bind(body.trip_id).bind(tx.context(TENANT)?).execute(&mut *tx).await?;
    tx.publish(&PaymentRequested { trip_id: body.trip_id, cents: body.cents })?;
    Ok(Reply::accepted(&"pending").awaiting(body.trip_id))
}

async fn paid(tx: &mut Tx, trip_id: &str) -> Result<Option<Reply>, Problem> {
    let select = sqlx::query("select 1 from payment where trip_id = $1::uuid and is_paid");
    Ok(select.bind(trip_id).fetch_optional(&mut *tx).await?.map(|_| Reply::ok(&"paid")))
}

#[derive(Clone, serde::Deserialize)]
struct Notice {
    trip_id: Uuid,
}

#[operation("note-payment", publishes![PaymentReceived])]
async fn note_payment(tx: &mut Tx, notice: Notice) -> Result<Reply, Problem> {
    tx.continue_flow_of(&notice.trip_id.to_string())?;
    let known = sqlx::query("select 1 from payment where trip_id = $1").bind(notice.trip_id);
    known.fetch_optional(&mut *tx).await?.ok_or_else(|| Problem::conflict("no such payment yet"))?;
    let pay = sqlx::query("update payment set is_paid = true where trip_id = $1 and not is_paid");
    if pay.bind(notice.trip_id).execute(&mut *tx).await?.rows_affected() > 0 {
        tx.publish(&PaymentReceived { trip_id: notice.trip_id })?;
    }
    Ok(Reply::no_content())
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Charge {
    id: String,
    declined: bool,
}

/// Stands in for the client of a payment provider.
struct Provider {
    limit: u32,
}

impl Provider {
    fn charge(&self, cents: u32, idempotency_key: Uuid) -> std::future::Ready<anyhow::Result<Charge>> {
        std::future::ready(Ok(Charge { id: idempotency_key.to_string(), declined: cents > self.limit }))
    }
}

const PATIENT: Policy = Policy { attempts_max: 70, ..Policy::DEFAULT };

#[call("charge-card", publishes![CardDeclined, ChargeAbandoned, VoidRequested], record = record_charge,
    policy = PATIENT, give_up = abandon, give_up_after = Duration::from_mins(10))]
async fn charge_card(provider: &Provider, call: Call, payment: &PaymentRequested) -> Result<Charge, Failure> {
    Ok(provider.charge(payment.cents, call.key).await?)
}

async fn abandon(tx: &mut Tx, payment: PaymentRequested, gave_up: GaveUp) -> Result<Handled, Failure> {
    tx.publish(&ChargeAbandoned { trip_id: payment.trip_id })?;
    let void = VoidRequested { trip_id: payment.trip_id, charge_key: gave_up.key };
    tx.publish(&void)?;
    tx.schedule(&void, Duration::from_hours(1)).await?;
    Ok(Handled::Effect)
}

async fn record_charge(tx: &mut Tx, payment: PaymentRequested, charge: Charge) -> Result<Handled, Failure> {
    let update = sqlx::query("update payment set charge_id = $1 where trip_id = $2");
    update.bind(charge.id).bind(payment.trip_id).execute(&mut *tx).await?;
    if charge.declined {
        tx.publish(&CardDeclined { trip_id: payment.trip_id })?;
    }
    Ok(Handled::Effect)
}

#[subscriber("start-deadline", publishes![PaymentDue])]
async fn start_deadline(tx: &mut Tx, payment: PaymentRequested) -> Result<Handled, Failure> {
    tx.schedule(&PaymentDue { trip_id: payment.trip_id }, Duration::from_mins(15)).await?;
    Ok(Handled::Effect)
}

#[subscriber("check-deadline", publishes![PaymentMissed])]
async fn check_deadline(tx: &mut Tx, due: PaymentDue) -> Result<Handled, Failure> {
    let unpaid = sqlx::query("select 1 from payment where trip_id = $1 and not is_paid for update");
    if unpaid.bind(due.trip_id).fetch_optional(&mut *tx).await?.is_none() {
        return Ok(Handled::NoEffect("paid"));
    }
    tx.publish(&PaymentMissed { trip_id: due.trip_id })?;
    Ok(Handled::Effect)
}

#[subscriber("stop-deadline", publishes![])]
async fn stop_deadline(tx: &mut Tx, payment: PaymentReceived) -> Result<Handled, Failure> {
    tx.cancel_scheduled::<PaymentDue>(&payment.trip_id.to_string()).await?;
    Ok(Handled::Effect)
}

fn service() -> Service {
    Service::new("cashier", "test", sqlx::migrate::Migrator::DEFAULT)
        .post("/payments", RequestPayment)
        .post("/webhooks/paid", NotePayment)
        .subscribe_call(ChargeCard(Provider { limit: 100_000 }))
        .subscribe(StartDeadline)
        .subscribe(CheckDeadline)
        .subscribe(StopDeadline)
}

const TRIP: Uuid = Uuid::from_u128(1);

async fn bed_with_an_open_payment() -> anyhow::Result<(TestDatabase, TestBed)> {
    let (database, bed) = TestBed::start(service()).await?;
    sqlx::raw_sql(TABLE).execute(bed.pool()).await?;
    sqlx::query("insert into payment (trip_id) values ($1)").bind(TRIP).execute(bed.pool()).await?;
    Ok((database, bed))
}

#[tokio::test]
async fn a_repeated_webhook_counts_once() -> anyhow::Result<()> {
    let (_database, mut bed) = bed_with_an_open_payment().await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/webhooks/paid", listener.local_addr()?);
    tokio::spawn(axum::serve(listener, bed.router()?).into_future());
    for _ in 0..2 {
        reqwest::Client::new().post(&url).json(&json!({ "trip_id": TRIP })).send().await?.error_for_status()?;
    }
    assert_eq!(bed.published::<PaymentReceived>().await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn an_unpaid_trip_misses_its_deadline() -> anyhow::Result<()> {
    let (_database, bed) = bed_with_an_open_payment().await?;
    bed.deliver(&PaymentRequested { trip_id: TRIP, cents: 900 }).await?;
    bed.advance(Duration::from_mins(15)).await?;
    assert_eq!(bed.published::<PaymentMissed>().await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_charge_that_keeps_failing_is_abandoned() -> anyhow::Result<()> {
    let (_database, bed) = bed_with_an_open_payment().await?;
    bed.give_up(&PaymentRequested { trip_id: TRIP, cents: 900 }, "down").await?;
    bed.advance(Duration::from_hours(1)).await?;
    assert_eq!(bed.published::<ChargeAbandoned>().await?.len(), 1);
    assert_eq!(bed.published::<VoidRequested>().await?.len(), 2);
    assert!(bed.give_up(&PaymentDue { trip_id: TRIP }, "down").await.is_err());
    Ok(())
}

#[tokio::test]
async fn a_card_over_its_limit_is_declined() -> anyhow::Result<()> {
    let (_database, bed) = bed_with_an_open_payment().await?;
    bed.deliver(&PaymentRequested { trip_id: TRIP, cents: 100_001 }).await?;
    assert_eq!(bed.published::<CardDeclined>().await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn a_tenant_waits_for_its_payment_which_ends_the_deadline() -> anyhow::Result<()> {
    let (_database, mut bed) = bed_with_an_open_payment().await?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, bed.router()?).into_future());
    let body = json!({ "trip_id": Uuid::from_u128(2), "cents": 900 });
    let post = |path: &str| reqwest::Client::new().post(format!("http://{address}{path}")).json(&body);
    let key = System.draw_id().to_string();
    let pay = || post("/payments").header("x-tenant", "acme").header("idempotency-key", &key);

    assert_eq!(post("/webhooks/paid").send().await?.status(), 409);
    assert_eq!(pay().send().await?.json::<String>().await?, "pending");
    assert_eq!(post("/webhooks/paid").send().await?.status(), 204);
    assert_eq!(pay().header("prefer", "wait=60").send().await?.json::<String>().await?, "paid");
    bed.advance(Duration::from_mins(16)).await?;
    assert_eq!(bed.published::<PaymentRequested>().await?[0].0.context(TENANT)?, "acme");
    assert!(bed.published::<PaymentDue>().await?.is_empty());
    Ok(())
}
