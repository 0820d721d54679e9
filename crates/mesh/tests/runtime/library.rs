//! Plays a program on a library, for races that the suite of the real libraries cannot arrange.

use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};

use envelope::{Event, EventType};
use futures_util::future::BoxFuture;
use mesh::remote::{Answer, Library, Mode, Post, Program, RemoteSubscriber, RepliedEvent, Role, Transport};
use mesh::testing::TestBed;
use mesh::{Failure, OrReject, Policy, Service, Verdict};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use sqlx::PgPool;
use uuid::Uuid;

use crate::probe::{Answered, Opened, service};
use crate::world::{count, database, execute};

/// Answers each request with its function. An error is a rejection.
struct Played<F>(F);

impl<F, A> Program for Played<F>
where
    F: Fn(Value) -> A + Send + Sync,
    A: Future<Output = sqlx::Result<Value>> + Send,
{
    fn ask<'a>(&'a self, _: &'a str, _: &'static str, post: Post) -> BoxFuture<'a, Result<Answer, Failure>> {
        Box::pin(async move {
            let body = self.0(serde_json::from_str(&post.event)?).await.map(|json| json.to_string().into_bytes());
            Ok(Answer { status: if body.is_ok() { 200 } else { 422 }, body: body.or_reject() })
        })
    }

    fn problem(&self, _: &str, _: &RawValue) -> Option<String> {
        None
    }
}

/// A library's subscriber uses its transport only to probe.
struct Listening;

impl Transport for Listening {
    fn send(&self, _: Uuid, _: String) -> BoxFuture<'_, Result<Vec<RepliedEvent>, Failure>> {
        Box::pin(async { Err(Failure::Reject(anyhow::anyhow!("a library's requests go to its program"))) })
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// A service with one subscriber of `E`, which may publish [`Answered`] and has one attempt.
pub(crate) fn on_library<E: Event, A: Future<Output = sqlx::Result<Value>> + Send>(
    role: Role,
    answer: impl Fn(Value) -> A + Send + Sync + 'static,
) -> Service {
    let subscriber = RemoteSubscriber {
        name: "played",
        event: Box::leak(Box::new(EventType::of::<E>())),
        older_majors: &[],
        publishes: vec![EventType::of::<Answered>()],
        mode: Mode::Claim,
        policy: Policy { attempts_max: 1, ..Policy::default() },
        concurrency: NonZeroUsize::MIN,
        fairness: None,
        is_sandboxed: true,
        transport: Box::new(Listening),
    };
    let (program, subscribers) = (Arc::new(Played(answer)), vec![(subscriber, role)]);
    service().with_library(Library { program, subscribers, operations: Vec::new(), crons: Vec::new() })
}

#[tokio::test]
async fn a_step_is_asked_again_without_an_attempt_until_the_state_that_it_got_is_still_stored() {
    static POOL: OnceLock<PgPool> = OnceLock::new();
    // Another replica commits a step during each request, more often than other conflicts are tried. A transaction around the
    // request would block it.
    let overtake = "insert into mesh.saga_state as s (saga, key, state) values ('tally', '42', '1')
                    on conflict (saga, key) do update set state = to_json(s.state::text::int + 1) where s.state::text::int < 7";
    let step = move |request: Value| async move {
        execute(POOL.get().unwrap(), overtake).await;
        let seen = request["state"].as_i64().unwrap_or_default();
        let effect =
            json!({ "do": "publish", "type": "probe.answered.v1", "key": request["key"], "data": { "n": seen } });
        Ok(json!({ "state": seen + 100, "effects": [effect] }))
    };
    let database = database().await;
    let pool = POOL.get_or_init(|| database.pool().clone());
    let role = Role::Step { saga: "tally", version: 1, key: Some("n") };
    let bed = TestBed::new(on_library::<Opened, _>(role, step), pool.clone());

    let verdicts = bed.deliver(&Opened { id: Uuid::from_u128(1), n: 42 }).await.unwrap();

    assert_eq!(verdicts, [("played", Verdict::Handled)]);
    assert_eq!(count(pool, "select state::text::bigint from mesh.saga_state where key = '42'").await, 107);
    let published = sqlx::query_as("select partition_key, convert_from(payload, 'UTF8') from mesh.outbox");
    let published: Vec<(String, String)> = published.fetch_all(pool).await.unwrap();
    assert_eq!(published, [("42".to_owned(), r#"{"n":7}"#.to_owned())]);
}
