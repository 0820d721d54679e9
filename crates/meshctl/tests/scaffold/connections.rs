//! Runs a new project of each language under `meshctl run`, on one PostgreSQL with its default of 100 connections, whose
//! passwords change.

use std::time::Instant;

use futures_util::{StreamExt, stream};
use rig::http::{self, reserve_port};
use rig::{PATIENCE, Project, until};
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Postgres, PostgresOptions, wait};
use serde_json::json;
use sqlx::PgPool;

use super::Generated;

/// Two replicas of each service, and one more of a rollout.
const REPLICAS: [&str; 7] = ["trips", "trips", "trips", "flights", "flights", "hotels", "hotels"];
const SERVICES: [&str; 3] = ["trips", "flights", "hotels"];
const TRIPS: usize = 1000;
const CLIENTS: usize = 64;

const ENDED: &str = "select count(*) from mesh.outbox_sent where event_type ~ 'trip_(confirmed|cancelled)'";

#[tokio::test(flavor = "multi_thread")]
async fn in_every_language() {
    for language in ["python", "typescript", "rust"] {
        let parent = tempfile::tempdir().unwrap();
        let project = Generated::init(parent.path(), "travel", &format!("--language {language}"));
        project.run(0, "meshctl sync");
        let inherited = std::env::var_os("PATH").unwrap();
        let path = std::env::join_paths(
            [project.root.join("target/debug")].into_iter().chain(std::env::split_paths(&inherited)),
        );
        live(language, project.0.clone().env("PATH", path.unwrap())).await;
    }
}

async fn live(language: &str, project: Project) {
    let postgres = Postgres::start(PostgresOptions::new().without_fsync().setting("max_connections", "100"));
    let (nats, postgres) = tokio::try_join!(Nats::start(NatsOptions::new().default_sync()), postgres).unwrap();
    let project = project.env("MESH_NATS_URL", nats.url());
    project.expect(0, "streams apply").await;
    for service in SERVICES {
        postgres.create_role_database(service, service).await.unwrap();
    }
    change_passwords(&project, &postgres, "first").await;

    let ports = REPLICAS.map(|_| reserve_port());
    let addresses = Vec::from_iter(ports.iter().map(|port| port.local_addr().unwrap()));
    let start = |(service, address): (&str, &std::net::SocketAddr)| {
        let url =
            format!("postgres://{service}@{}/{service}?password_file={}", postgres.address(), project.path("password"));
        let run = project.program(&format!("run {service} --migrate")).env("MESH_LISTEN", address.to_string());
        ChildProcess::spawn(run.env("MESH_DATABASE_URL", url)).unwrap()
    };
    let replicas = Vec::from_iter(REPLICAS.into_iter().zip(&addresses).map(start));
    let is_ready =
        |ran: &rig::Ran| ran.out.contains("3 of 3 replicas are") && ran.out.matches("2 of 2 replicas are").count() == 2;
    project.until("doctor", is_ready).await;

    let trips = PgPool::connect(&postgres.url("trips")).await.unwrap();
    let client = http::client();
    let begun = Instant::now();
    let request = async |n: usize| {
        let request = client.post(format!("http://{}/trips", addresses[n % 3])).header("idempotency-key", n);
        let body = json!({ "traveller": "Ada", "flight": "XY100", "seats": 1 });
        request.json(&body).timeout(PATIENCE).send().await?.error_for_status()
    };
    let succeed = async |n: usize| {
        // On a busy machine a replica may shed a request, which its key makes safe to repeat.
        let answer = wait::until("a replica that takes the request", PATIENCE, || async {
            match request(n).await {
                Err(error) if error.status().is_some_and(|status| status.as_u16() == 503) => Err(error),
                answer => Ok(answer),
            }
        });
        let answer = answer.await.unwrap();
        assert!(answer.is_ok(), "{language}: {answer:?}\n{}", replicas[n % 3].log_tail(40));
    };
    stream::iter(0..TRIPS).for_each_concurrent(CLIENTS, succeed).await;
    until(&trips, ENDED, TRIPS).await;
    println!("{language}: {:.0} sagas a second", TRIPS as f64 / begun.elapsed().as_secs_f64());

    change_passwords(&project, &postgres, "second").await;
    postgres
        .execute("select pg_terminate_backend(pid) from pg_stat_activity where usename <> 'postgres'")
        .await
        .unwrap();
    for n in TRIPS..TRIPS + 3 {
        wait::until("a request after the change", PATIENCE, || request(n)).await.unwrap();
    }
    until(&trips, ENDED, TRIPS + 3).await;
    project.until("doctor", is_ready).await;
    let log = std::fs::read_to_string(postgres.process().log_path()).unwrap();
    assert!(!log.contains("too many clients") && !log.contains("connection slots"), "{language}");
    for replica in replicas {
        assert!(replica.shutdown(PATIENCE).await.success(), "{}", replica.log_tail(20));
    }
}

async fn change_passwords(project: &Project, postgres: &Postgres, password: &str) {
    project.write("password", &format!("{password}\n"));
    for service in SERVICES {
        postgres.execute(&format!("alter role {service} password '{password}'")).await.unwrap();
    }
}
