//! `check`, which `helm test` runs, reports whether a service could start, and if not, why.

use sagamesh::Service;
use sagamesh::config::Config;
use sagamesh::testing::Running;
use sagamesh_testkit::{NatsOptions, NatsUser};

use crate::probe::{AnswerOpened, SERVICE, service};
use crate::world::{World, count};

fn answering() -> Service {
    service().subscribe(AnswerOpened::always())
}

/// The error that `check` returns for this configuration.
async fn refusal(config: &Config) -> String {
    let refused = Running::check(&answering(), config).await.unwrap_err();
    format!("{refused:#}")
}

#[tokio::test]
async fn check_fails_without_tables_or_a_consumer() {
    let world = World::start().await;
    Running::check(&answering(), &world.config()).await.unwrap();

    let empty = sagamesh_testkit::database("empty", |_| async { Ok::<_, sqlx::Error>(()) }).await.unwrap();
    let mut config = world.config();
    config.database_url = empty.url().parse().unwrap();
    let tables = refusal(&config).await;
    assert!(tables.contains("run `probe migrate` first"), "{tables}");
    assert_eq!(count(empty.pool(), "select count(*) from pg_namespace where nspname = 'mesh'").await, 0, "it migrated");

    world.jetstream().await.get_stream(sagamesh::STREAM).await.unwrap().delete_consumer(SERVICE).await.unwrap();
    let consumer = refusal(&world.config()).await;
    assert!(consumer.contains("durable consumer `probe` on stream EVT does not exist"), "{consumer}");
}

/// A service starts without a broker, since events wait in the outbox, but `check` must report the failure.
#[tokio::test]
async fn check_reports_why_the_nats_connection_failed() {
    let probe =
        NatsUser::new(SERVICE).publish(["$JS.API.>"]).subscribe(["_INBOX_probe.>"]).inbox_prefix("_INBOX_probe");
    let world = World::with(NatsOptions::new().users([probe])).await;
    Running::check(&answering(), &world.config()).await.unwrap();

    let mut anonymous = world.config();
    anonymous.process.nats_creds = None;
    let anonymous = refusal(&anonymous).await;
    assert!(anonymous.contains("connect to NATS at") && anonymous.contains("authorization violation"), "{anonymous}");
    world.nats.kill9().await;
    let unavailable = refusal(&world.config()).await;
    assert!(unavailable.contains("connect to NATS at"), "{unavailable}");
}
