//! Tests a rollout behind the sidecar that adds a second subscriber of an old event, and a subscriber of a new one.

use async_nats::jetstream::consumer::PullConsumer;
use axum::extract::{Path, State};
use rig::{PATIENCE, execute, until};
use sagamesh_testkit::ChildProcess;
use serde_json::Value;
use sqlx::PgPool;
use tokio::net::TcpListener;

use super::scripted::Scripted;

const FILE: &str = "apps/notes/subscribers.toml";
const ADDED: &str = r#"
[subscribers.count-request]
event = "notes.note_requested.v1"
url = "/events/count-request"

[subscribers.file-note]
event = "notes.note_taken.v1"
url = "/events/file-note"
"#;

/// Each round publishes one event for each of these many keys.
const KEYS: usize = 6;
const PARKED: &str = "select count(*) from mesh.dead_letter where state = 'parked'";

struct Rollout {
    world: Scripted,
    program_url: String,
}

/// Records the delivery. `take-note` also publishes the event that is new to the consumer.
async fn handle(State(pool): State<PgPool>, Path(subscriber): Path<String>, body: String) {
    let event: Value = serde_json::from_str(&body).unwrap();
    let statement = "with claimed as materialized (select where mesh.claim($1)),
                          noted as (insert into seen (subscriber, key, round) select $2, $3, $4 from claimed)
                     select mesh.publish('notes.note_taken.v1', $3, json_build_object('key', $3::text, 'n', $4::bigint))
                     from claimed where $2::text = 'take-note'";
    let query = sqlx::query(statement).bind(event["delivery"].as_str()).bind(subscriber);
    query.bind(event["subject"].as_str()).bind(event["data"]["n"].as_i64()).execute(&pool).await.unwrap();
}

impl Rollout {
    async fn new() -> Self {
        let world = Scripted::new("").await;
        execute(&world.pool, "create table seen (position serial, subscriber text, key text, round bigint)").await;
        let old = world.project.read(FILE);
        world.project.write("apps/notes/old.toml", &old);
        world.project.write("apps/notes/new.toml", &(old + ADDED));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let program_url = format!("http://{}", listener.local_addr().unwrap());
        let router = axum::Router::new().route("/events/{subscriber}", axum::routing::post(handle));
        tokio::spawn(axum::serve(listener, router.with_state(world.pool.clone())).into_future());
        Self { world, program_url }
    }

    /// Applies the declarations of the build `old` or `new`.
    async fn apply(&self, build: &str) {
        let project = &self.world.project;
        project.write(FILE, &project.read(&format!("apps/notes/{build}.toml")));
        project.expect(0, "sync").await;
        project.expect(0, "streams apply").await;
    }

    fn start(&self, build: &str) -> ChildProcess {
        let sidecar = self.world.project.program("sidecar notes --listen 127.0.0.1:0");
        let sidecar = sidecar.env("MESH_SUBSCRIBERS", format!("apps/notes/{build}.toml"));
        ChildProcess::spawn(sidecar.env("MESH_PROGRAM_URL", &self.program_url)).unwrap()
    }

    async fn publish(&self, round: u8) {
        let publish = format!(
            "select mesh.publish('notes.note_requested.v1', 'k' || k, json_build_object('key', 'k' || k, 'n', {round}))
             from generate_series(1, {KEYS}) k"
        );
        execute(&self.world.pool, &publish).await;
    }

    /// Waits until each of the three subscribers has handled exactly these rounds of each key, in this order.
    async fn until_handled(&self, rounds: &str) {
        let count = format!(
            "select count(*) from (select from seen group by subscriber, key
                                   having string_agg(round::text, '' order by position) = '{rounds}') complete"
        );
        until(&self.world.pool, &count, 3 * KEYS).await;
    }

    async fn printed(&self, line: &str, expected: &str) -> String {
        self.world.project.until_printed(line, expected).await.1
    }

    async fn consumer(&self) -> PullConsumer {
        let (_, url) = self.world.project.variables.iter().find(|(name, _)| *name == "MESH_NATS_URL").unwrap();
        let client = async_nats::connect(url.to_str().unwrap()).await.unwrap();
        async_nats::jetstream::new(client).get_consumer_from_stream("notes", "EVT").await.unwrap()
    }
}

#[tokio::test]
async fn added_subscribers_get_every_event_through_a_rollback_until_they_are_retired() {
    let rollout = Rollout::new().await;
    let pool = &rollout.world.pool;
    let project = &rollout.world.project;
    let _old = rollout.start("old");
    rollout.apply("new").await;
    rollout.publish(1).await;
    until(pool, PARKED, 2 * KEYS).await;
    let new = rollout.start("new");
    rollout.until_handled("1").await;

    rollout.apply("old").await;
    rollout.printed("subscribers retire notes file-note --yes", "still runs on 1 replica(s)").await;
    assert!(new.shutdown(PATIENCE).await.success());
    rollout.publish(2).await;
    until(pool, PARKED, 2 * KEYS).await;
    let absent = "subscriber notes/file-note: it is declared, and no running replica has it; 6 deliveries wait";
    let doctor = rollout.printed("doctor", absent).await;
    assert!(doctor.contains("`meshctl subscribers retire notes file-note`"), "{doctor}");
    assert!(doctor.contains("consumer notes: as declared"), "{doctor}");
    rollout.printed("subscribers list notes", "6       declared, but no replica has it").await;

    let retired = project.expect(0, "subscribers retire notes file-note --yes --because unused").await.out;
    assert!(retired.starts_with("notes/file-note is retired; 6 deliveries were discarded"), "{retired}");
    until(
        pool,
        "select count(*) from mesh.dead_letter where subscriber = 'file-note' and discard_reason = 'unused'",
        KEYS,
    )
    .await;
    until(pool, PARKED, KEYS).await;
    let config = rollout.consumer().await.cached_info().config.clone();
    assert_eq!(config.filter_subjects, ["evt.notes.note_requested.*.*"]);
    let is_declared = |name: &str| config.metadata.contains_key(&format!("mesh.subscriber.{name}"));
    assert_eq!(["take-note", "count-request", "file-note"].map(is_declared), [true, true, false]);
}
