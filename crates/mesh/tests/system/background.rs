//! A failing background task is reported, and does not affect other work.

use sagamesh_testkit::wait;
use serde_json::{Value, json};

use crate::fixtures::operator::Operator;
use crate::fixtures::rows::sent;
use crate::probe::service;
use crate::world::{PATIENCE, World, execute};

/// The failing checks in the status that `meshctl doctor` reads.
async fn failing_checks(operator: &Operator) -> Vec<Value> {
    let status = operator.ask("status", json!({})).await;
    status["checks"].as_array().unwrap().iter().filter(|check| check["ok"] == false).cloned().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cleanup_failure_is_reported_and_other_tables_are_still_cleaned() {
    let world = World::start().await;
    let pool = world.pool();
    execute(pool, sent(30)).await;
    execute(
        pool,
        "delete from mesh.task_lease where task = 'reconcile';
         insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, created_at)
         values ('o', 'k', '', gen_random_uuid(), 201, '[]', '', now() - interval '30 days');
         create function refuse() returns trigger language plpgsql as $$ begin raise 'kept for the audit'; end $$;
         create trigger audit before delete on mesh.outbox_sent for each row execute function refuse()",
    )
    .await;
    let running = world.run(service()).await;
    world.until_count("select count(*) from mesh.idempotency", 0).await;

    let operator = Operator::of(&world).await;
    let trouble = wait::until("the janitor's trouble", PATIENCE, || async {
        failing_checks(&operator).await.into_iter().find(|check| check["name"] == "janitor").ok_or("none")
    });
    let detail = trouble.await.unwrap()["detail"].to_string();
    assert!(detail.contains("mesh.outbox_sent") && detail.contains("kept for the audit"), "{detail}");
    assert_eq!(operator.ask("status", json!({})).await["ready"], true);

    execute(pool, "drop trigger audit on mesh.outbox_sent").await;
    world.until_count("select count(*) from mesh.outbox_sent", 0).await;
    wait::until("its end", PATIENCE, || async {
        let left = failing_checks(&operator).await;
        if left.is_empty() { Ok(()) } else { Err(json!(left)) }
    })
    .await
    .unwrap();
    running.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_error_in_reconcile_is_reported_with_its_cause() {
    let world = World::start().await;
    // The stream never held this event, so reconcile must return it to the outbox.
    execute(world.pool(), sent(0)).await;
    execute(world.pool(), "alter table mesh.outbox add constraint closed check (false)").await;
    let running = world.run(service()).await;
    let operator = Operator::of(&world).await;
    let trouble = wait::until("the trouble of reconcile", PATIENCE, || async {
        failing_checks(&operator).await.into_iter().find(|check| check["name"] == "reconcile").ok_or("none")
    });
    assert!(trouble.await.unwrap()["detail"].to_string().contains("closed"));
    world.until_count("select count(*) from mesh.reconcile_state where error like '%closed%'", 1).await;
    running.stop().await.unwrap();
}
