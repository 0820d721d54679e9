//! Tests `meshctl sidecar SERVICE migrate` on a database that is in use.

use rig::{PATIENCE, Project, execute};
use sagamesh_testkit::{ChildProcess, wait};
use sqlx::PgPool;

#[tokio::test]
async fn an_upgrade_says_for_whom_it_waits() {
    let mut project = Project::without_cargo();
    let (_nats, postgres) = project.start_servers("billing").await;
    project.expect(0, "sidecar billing migrate").await;
    let pool = PgPool::connect(&postgres.url_for("billing", "billing")).await.unwrap();
    execute(&pool, "drop index mesh.request_flow; delete from mesh._sqlx_migrations where version = 45").await;
    let report = "begin isolation level repeatable read; set local application_name = 'monthly report'; select 1";
    let report = pool.begin_with(report).await.unwrap();

    let migration = ChildProcess::spawn(project.program("sidecar billing migrate")).unwrap();
    let named = wait::until("the report to be named", PATIENCE, || async {
        Some(migration.log_tail(20)).filter(|log| !log.contains("monthly report")).map_or(Ok(()), Err)
    });
    named.await.unwrap();
    report.rollback().await.unwrap();
    assert!(migration.wait_exit(PATIENCE).await.unwrap().success(), "{}", migration.log_tail(20));
}
