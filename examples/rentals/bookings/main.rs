//! An axum and sqlx application with its own `main`, pool, router, logging and transactions. The lines that end in `// +`
//! were added to join the mesh.

mod events; // +

use anyhow::Context;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use rentals::{BookingCancelled, BookingExpired, BookingRequested, PAY_WITHIN}; // +
use serde::Deserialize;
use sqlx::PgPool;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use uuid::Uuid;

#[derive(Clone)]
struct App {
    pool: PgPool,
    events: sagamesh::Publisher, // +
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let service = events::service().exit_on_subcommand().await; // +
    tracing_subscriber::fmt().with_ansi(false).init();
    let mut terminate = signal(SignalKind::terminate())?;
    // Any variables would do. These are the ones that `meshctl dev` and the chart set.
    let pool = PgPool::connect(&std::env::var("MESH_DATABASE_URL").context("MESH_DATABASE_URL")?).await?;
    let listener = TcpListener::bind(std::env::var("MESH_LISTEN").context("MESH_LISTEN")?).await?;

    let mesh = service.start(sagamesh::config::Config::from_env()?, &pool).await?; // +
    let events = mesh.publisher("api"); // +
    let router = Router::new()
        .route("/bookings", post(book))
        .route("/bookings/{id}/cancel", post(cancel))
        .with_state(App { pool, events }) // +
        .merge(mesh.routes()); // +

    tokio::select! {
        served = axum::serve(listener, router).with_graceful_shutdown(async move { _ = terminate.recv().await }) => served?,
        () = mesh.stopping() => {} // +
    }
    mesh.shutdown().await // +
}

#[derive(Deserialize)]
struct Booking {
    booking_id: Uuid,
    cents: u32,
}

async fn book(State(app): State<App>, Json(Booking { booking_id, cents }): Json<Booking>) -> Result<StatusCode, Error> {
    if cents > 100_000_000 {
        return Ok(StatusCode::UNPROCESSABLE_ENTITY);
    }
    let mut tx = app.pool.begin().await?;
    let insert = sqlx::query("insert into booking (id, cents) values ($1, $2) on conflict do nothing");
    if insert.bind(booking_id).bind(i64::from(cents)).execute(&mut *tx).await?.rows_affected() == 0 {
        return Ok(StatusCode::CONFLICT);
    }
    app.events.publish(&mut tx, &BookingRequested { booking_id, cents }).await?; // +
    app.events.schedule(&mut tx, &BookingExpired { booking_id }, PAY_WITHIN).await?; // +
    tx.commit().await?;
    Ok(StatusCode::CREATED)
}

async fn cancel(State(app): State<App>, Path(booking_id): Path<Uuid>) -> Result<StatusCode, Error> {
    let mut tx = app.pool.begin().await?;
    let update = sqlx::query("update booking set state = 'cancelled' where id = $1 and state = 'pending'");
    if update.bind(booking_id).execute(&mut *tx).await?.rows_affected() == 0 {
        return Ok(StatusCode::CONFLICT);
    }
    app.events.publish(&mut tx, &BookingCancelled { booking_id }).await?; // +
    app.events.cancel_scheduled::<BookingExpired>(&mut tx, &booking_id.to_string()).await?; // +
    tx.commit().await?;
    Ok(StatusCode::NO_CONTENT)
}

struct Error(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        tracing::error!("a request failed: {:#}", self.0);
        StatusCode::INTERNAL_SERVER_ERROR.into_response()
    }
}
