//! A dual-published event has both major versions published together, and is handled once in whichever version a build knows.

mod heard;
mod kept;
mod said;
mod unread;

use envelope::{Event, Lift, Metadata, Older, RawMessage, Subject, Twin, ids};
use sagamesh::testing::{TestBed, message};
use sagamesh::{Failure, Handled, Received, Subscriber, Tx, Verdict};
use sagamesh_testkit::TestDatabase;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::probe::{Answered, Opened, SERVICE, service};

/// Something was closed. Major version 1 counted minutes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Closed {
    id: Uuid,
    seconds: u32,
}

impl Event for Closed {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "closed";
    const MAJOR: u16 = 2;
    const REVISION: u16 = 0;
    const LIFTS: &'static [(u16, Lift)] = &[(1, in_seconds)];
    const TWINS: &'static [Twin<Self>] = &[Twin::of::<ClosedInMinutes>()];

    fn key(&self) -> String {
        self.id.to_string()
    }
}

fn in_seconds(mut body: Value) -> Result<Value, String> {
    let minutes = body["minutes"].as_u64().ok_or("no minutes")?;
    body["seconds"] = (minutes * 60).into();
    Ok(body)
}

/// The body of major version 1.
#[derive(Debug, Serialize)]
struct ClosedInMinutes {
    id: Uuid,
    minutes: u32,
}

impl From<&Closed> for ClosedInMinutes {
    fn from(closed: &Closed) -> Self {
        Self { id: closed.id, minutes: closed.seconds / 60 }
    }
}

impl Older for ClosedInMinutes {
    type Newer = Closed;
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;
}

/// The event as builds knew it before major version 2.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ClosedBefore {
    id: Uuid,
    minutes: u32,
}

impl Event for ClosedBefore {
    const DOMAIN: &'static str = SERVICE;
    const NAME: &'static str = "closed";
    const MAJOR: u16 = 1;
    const REVISION: u16 = 0;

    fn key(&self) -> String {
        self.id.to_string()
    }
}

/// Answers `Closed`, with an effect that makes a duplicate visible.
struct AnswerClosed;

impl Subscriber for AnswerClosed {
    type Event = Closed;
    const NAME: &'static str = "answer-closed";

    async fn handle(&self, tx: &mut Tx, received: Received<Closed>) -> Result<Handled, Failure> {
        answer(tx, &received.metadata, received.event.id, received.event.seconds).await
    }
}

/// The same subscriber in an earlier build, which rejects one particular value.
struct AnswerClosedBefore;

impl Subscriber for AnswerClosedBefore {
    type Event = ClosedBefore;
    const NAME: &'static str = AnswerClosed::NAME;

    async fn handle(&self, tx: &mut Tx, received: Received<ClosedBefore>) -> Result<Handled, Failure> {
        let ClosedBefore { id, minutes } = received.event;
        if minutes == REJECTED_MINUTES {
            return Err(Failure::Reject(anyhow::anyhow!("not in this build")));
        }
        answer(tx, &received.metadata, id, minutes * 60).await
    }
}

const REJECTED_MINUTES: u32 = 13;

async fn answer(tx: &mut Tx, cause: &Metadata, id: Uuid, n: u32) -> Result<Handled, Failure> {
    tx.publish(&Answered { id, n })?;
    sqlx::query("insert into effect (event_id, key, n) values ($1, $2, $3)")
        .bind(cause.id)
        .bind(id)
        .bind(i64::from(n))
        .execute(&mut *tx)
        .await?;
    Ok(Handled::Effect)
}

/// Publishes three events in one handler: `Closed` twice, then `Answered`.
struct CloseOpened;

impl Subscriber for CloseOpened {
    type Event = Opened;
    const NAME: &'static str = "close-opened";

    async fn handle(&self, tx: &mut Tx, received: Received<Opened>) -> Result<Handled, Failure> {
        let Opened { id, n } = received.event;
        tx.publish(&Closed { id, seconds: 120 })?;
        tx.publish(&Closed { id, seconds: 180 })?;
        tx.publish(&Answered { id, n })?;
        Ok(Handled::Effect)
    }
}

/// The messages of one dual-published `Closed`, in major versions 1 and 2.
fn both_versions(key: u128, minutes: u32) -> [RawMessage; 2] {
    let id = Uuid::from_u128(key);
    let occurrence = occurrence(key);
    let older = in_major(&message(&ClosedBefore { id, minutes }, occurrence).unwrap(), occurrence);
    let newer = message(&Closed { id, seconds: minutes * 60 }, ids::of_major(occurrence, 2)).unwrap();
    [older, in_major(&newer, occurrence)]
}

/// The event as published by a build that knew only major version 1.
fn alone(key: u128, minutes: u32) -> RawMessage {
    message(&ClosedBefore { id: Uuid::from_u128(key), minutes }, occurrence(key)).unwrap()
}

/// A later event of the same key, from a build that knew only major version 1.
fn next(key: u128, minutes: u32) -> RawMessage {
    message(&ClosedBefore { id: Uuid::from_u128(key), minutes }, Uuid::from_u128(key << 64 | 0x0d)).unwrap()
}

fn occurrence(key: u128) -> Uuid {
    Uuid::from_u128(key << 64 | 0x0c)
}

/// Adds the occurrence id that links the major versions of one event.
fn in_major(raw: &RawMessage, occurrence: Uuid) -> RawMessage {
    let metadata = Metadata { occurrence_id: Some(occurrence), ..envelope::peek(raw).unwrap() };
    let subject = Subject::new(&metadata.event_type, &metadata.key).unwrap();
    RawMessage { subject: subject.as_str().to_owned(), headers: metadata.to_headers().unwrap(), body: raw.body.clone() }
}

/// A replica of the build that knows both major versions.
fn today(database: &TestDatabase) -> TestBed {
    TestBed::new(service().subscribe(AnswerClosed), database.pool().clone())
}

/// A replica of the previous build.
fn before(database: &TestDatabase) -> TestBed {
    TestBed::new(service().subscribe(AnswerClosedBefore), database.pool().clone())
}

async fn deliver_one(bed: &TestBed, raw: &RawMessage) -> Verdict {
    let verdicts = bed.deliver_message(raw.clone(), false).await;
    let [(_, verdict)] = &verdicts[..] else { panic!("not one subscriber: {verdicts:?}") };
    verdict.clone()
}

/// The `n` of each effect so far, in order.
async fn effects(pool: &sqlx::PgPool) -> Vec<i64> {
    sqlx::query_scalar("select n from effect order by position").fetch_all(pool).await.unwrap()
}
