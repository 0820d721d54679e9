//! The saga as a DBOS workflow that starts in this process, as in `saga_on_dbos.py`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::serve::ListenerExt;
use axum::{Json, Router};
use dbos::{Config, DBOS, StartOptions, WorkflowRef};
use saga_steps::{Databases, Order, STEPS, setting};
use serde::{Deserialize, Serialize};

/// Every step of every saga is checkpointed through this pool, so it is larger than those of the steps.
const SYSTEM_CONNECTIONS: u32 = 32;

/// DBOS stores the error of a step, so it has to be serializable.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
struct StepFailed(String);

type Saga = WorkflowRef<Order, (), StepFailed>;

async fn saga(databases: Databases, order: Order) -> dbos::Result<(), StepFailed> {
    let failed = |error: anyhow::Error| dbos::Error::Application(StepFailed(error.to_string()));
    for step in STEPS {
        dbos::step(step.name(), || async { databases.run(step, &order).await.map_err(failed) }).await?;
    }
    Ok(())
}

/// Answers as soon as the workflow is durable, as Restate's ingress does.
async fn start(State(saga): State<Saga>, Json(order): Json<Order>) -> Result<StatusCode, (StatusCode, String)> {
    let id = order.order_id.to_string();
    let started = saga.start_with(order, StartOptions { workflow_id: Some(&id), ..StartOptions::default() }).await;
    started.map(|_| StatusCode::ACCEPTED).map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let dbos = DBOS::new(Config {
        app_version: Some("1".to_owned()),
        max_connections: SYSTEM_CONNECTIONS,
        ..Config::new("saga", setting("DATABASE_DBOS")?)
    });
    let databases = Databases::from_env()?;
    let workflow = dbos.register_workflow("saga", move |order| saga(databases.clone(), order))?;
    dbos.launch().await?;
    let listener = tokio::net::TcpListener::bind(saga_steps::address()?).await?;
    let listener = listener.tap_io(|connection| drop(connection.set_nodelay(true)));
    axum::serve(listener, Router::new().route("/", get(()).post(start)).with_state(workflow)).await?;
    Ok(())
}
