//! A generated project with real sidecars, whose program is a web server of the test. An event's key says how it answers.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use rig::{Project, SECRET, execute};
use sagamesh_testkit::{ChildProcess, Nats, Postgres};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::net::TcpSocket;

pub(super) struct Scripted {
    pub(super) program: Arc<Script>,
    pub(super) pool: PgPool,
    pub(super) project: Project,
    address: SocketAddr,
    /// Bound, so that the port stays ours, but refusing connections until [`Scripted::listen`].
    socket: Option<TcpSocket>,
    pub(super) nats: Nats,
    _postgres: Postgres,
}

pub(super) struct Script {
    pool: PgPool,
    pub(super) requests: Mutex<Vec<(Uri, HeaderMap, String)>>,
    /// Once set, every event is handled.
    pub(super) is_fixed: AtomicBool,
}

impl Scripted {
    /// `settings` are added to the subscriber's table.
    pub(super) async fn new(settings: &str) -> Self {
        let mut project = Project::without_cargo();
        super::notes::write(&project).await;
        project.replace("apps/notes/subscribers.toml", "url =", &format!("backoff = '10ms'\n{settings}\nurl ="));
        let (nats, postgres) = project.start_servers("notes").await;
        let url = postgres.url_for("notes", "notes");
        project.expect(0, "streams apply").await;
        project.expect(0, "sidecar notes migrate").await;
        let pool = PgPool::connect(&url).await.unwrap();
        execute(&pool, "create table note (position serial, key text, n bigint, attempt bigint)").await;
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let program = Arc::new(Script { pool: pool.clone(), requests: Mutex::default(), is_fixed: false.into() });
        Self {
            program,
            pool,
            project,
            address: socket.local_addr().unwrap(),
            socket: Some(socket),
            nats,
            _postgres: postgres,
        }
    }

    /// Starts a sidecar that is in the middle of changing its secret.
    pub(super) fn sidecar(&self) -> ChildProcess {
        self.sidecar_at(([127, 0, 0, 1], 0).into())
    }

    pub(super) fn sidecar_at(&self, address: SocketAddr) -> ChildProcess {
        self.sidecar_of(self.address, address)
    }

    /// Starts a sidecar that posts to the program at this address.
    pub(super) fn sidecar_of(&self, program: SocketAddr, address: SocketAddr) -> ChildProcess {
        let sidecar = self
            .project
            .program(&format!("sidecar notes --listen {address}"))
            .env("MESH_SUBSCRIBERS", "apps/notes/subscribers.toml")
            .env("MESH_WEBHOOK_SECRET", format!("whsec_{} {SECRET}", "A".repeat(32)))
            .env("MESH_PROGRAM_URL", format!("http://{program}"));
        ChildProcess::spawn(sidecar).unwrap()
    }

    pub(super) fn listen(&mut self) {
        let router = axum::Router::new().fallback(answer).with_state(Arc::clone(&self.program));
        tokio::spawn(axum::serve(self.socket.take().unwrap().listen(128).unwrap(), router).into_future());
    }

    /// Publishes one event for each key, numbered from 1.
    pub(super) async fn publish(&self, keys: &[&str]) {
        self.publish_for("acme", keys).await;
    }

    pub(super) async fn publish_for(&self, tenant: &str, keys: &[&str]) {
        let publish = "select mesh.set_context('tenant', $2),
                              mesh.publish('notes.note_requested.v1', key, json_build_object('key', key, 'n', n))
                       from unnest($1::text[]) with ordinality as _ (key, n)";
        sqlx::query(publish).bind(keys).bind(tenant).execute(&self.pool).await.unwrap();
    }
}

impl Script {
    pub(super) fn requests_for(&self, key: &str) -> usize {
        self.requests
            .lock()
            .unwrap()
            .iter()
            .filter(|(.., body)| body.contains(&format!(r#""subject":"{key}""#)))
            .count()
    }

    async fn commit(&self, event: &Value, event_type: &str) -> sqlx::Result<()> {
        let statement = "with claimed as materialized (select where mesh.claim($1)),
                              noted as (insert into note (key, n, attempt) select $2, $3, $4 from claimed)
                         select mesh.publish($5, $2, json_build_object('key', $2::text)) from claimed";
        let query = sqlx::query(statement).bind(event["delivery"].as_str()).bind(event["subject"].as_str());
        query
            .bind(event["data"]["n"].as_i64())
            .bind(event["attempt"].as_i64())
            .bind(event_type)
            .execute(&self.pool)
            .await
            .map(drop)
    }

    /// Claims and writes in statements of their own, in one transaction or in autocommit. The first attempt fails after the first
    /// commit.
    async fn claim_and_write(&self, event: &Value, key: &str) -> sqlx::Result<StatusCode> {
        let mut connection = self.pool.acquire().await?;
        let is_transaction = key == "transaction";
        if is_transaction {
            sqlx::query("begin").execute(&mut *connection).await?;
        }
        sqlx::query("select mesh.claim($1)").bind(event["delivery"].as_str()).execute(&mut *connection).await?;
        let fails = key != "lucky" && event["attempt"] == 1;
        if is_transaction || !fails {
            sqlx::query("insert into note (key) values ($1)").bind(key).execute(&mut *connection).await?;
        }
        if is_transaction {
            sqlx::query("commit").execute(&mut *connection).await?;
        }
        Ok(if fails { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK })
    }
}

/// Ends the connection's task without an answer, and without the message of a panic.
fn close_connection() -> Response {
    std::panic::resume_unwind(Box::new(()))
}

async fn answer(State(script): State<Arc<Script>>, uri: Uri, headers: HeaderMap, body: String) -> Response {
    let event: Value = serde_json::from_str(&body).unwrap();
    script.requests.lock().unwrap().push((uri, headers, body));
    let key = if script.is_fixed.load(Ordering::SeqCst) { "" } else { event["subject"].as_str().unwrap() };
    let event_type = if key == "undeclared" { "notes.note_lost.v1" } else { "notes.note_taken.v1" };
    match key {
        "busy" if script.requests_for(key) < 3 => {
            (StatusCode::TOO_MANY_REQUESTS, [("retry-after", "0")]).into_response()
        }
        // The first event of these keys leaves a used connection, which closes on the second.
        "closed" if script.requests_for(key) == 2 => close_connection(),
        "crashed" if script.requests_for(key) == 2 => {
            script.commit(&event, event_type).await.unwrap();
            close_connection()
        }
        "autocommit" | "lucky" | "transaction" => script.claim_and_write(&event, key).await.unwrap().into_response(),
        "poison" => close_connection(),
        "unavailable" => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        "gzip" => ([("content-encoding", "gzip")], [0x1f_u8, 0x8b]).into_response(),
        "context" => {
            json!({ "type": event_type, "ctxTenant": "other", "data": { "key": key } }).to_string().into_response()
        }
        "attributes" => {
            let headers = [("content-type", "application/cloudevents+json"), ("ce-type", event_type)];
            let attributed = json!({
                "type": event_type, "partitionkey": "shelf", "ctxregion": "eu", "priority": 1, "data": { "key": "shelf" }
            });
            (headers, attributed.to_string()).into_response()
        }
        "failing" => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
        "rejected" => (StatusCode::UNPROCESSABLE_ENTITY, "no\u{1b}such note").into_response(),
        "unclaimed" => StatusCode::NO_CONTENT.into_response(),
        "moved" => Redirect::temporary("/elsewhere").into_response(),
        "slow" => Body::from_stream(futures_util::stream::pending::<Result<String, Infallible>>()).into_response(),
        "huge" => {
            Body::from_stream(futures_util::stream::repeat(Ok::<_, Infallible>(" ".repeat(65_536)))).into_response()
        }
        "foreign" => json!({ "type": "message.sent", "data": {} }).to_string().into_response(),
        "echo" => event.to_string().into_response(),
        "malformed" => "<html>".into_response(),
        "null" => json!({ "type": event_type, "data": { "key": null } }).to_string().into_response(),
        _ if event["delivery"].is_null() => {
            let data = json!({ "key": event["subject"] });
            let second = json!({ "type": event_type, "subject": "all", "data": data });
            json!([{ "type": "notes.note_taken.v1", "data": data }, second]).to_string().into_response()
        }
        _ if key.starts_with("flaky") && event["attempt"] == 1 && event["data"]["n"].as_i64().unwrap() % 3 == 0 => {
            StatusCode::CONFLICT.into_response()
        }
        _ => match script.commit(&event, event_type).await {
            Ok(()) if key == "committed" => (StatusCode::BAD_REQUEST, "the shelf is full").into_response(),
            Ok(()) if key == "replying" => ([("ce-type", event_type)], "{}").into_response(),
            Ok(()) => "OK".into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        },
    }
}
