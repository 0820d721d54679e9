//! Runs the four statements within the request. Nothing would finish an order after a crash, so this is a limit, not a rival.

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use saga_steps::{Databases, Order, STEPS};

async fn run(State(databases): State<Databases>, Json(order): Json<Order>) -> Result<(), (StatusCode, String)> {
    for step in STEPS {
        databases.run(step, &order).await.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}")))?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let routes = Router::new().route("/", post(run).get("ready")).with_state(Databases::from_env()?);
    Ok(axum::serve(tokio::net::TcpListener::bind(saga_steps::address()?).await?, routes).await?)
}
