//! Test helpers that the services of the shop share. Each includes this file as a module.

use axum::Router;
use reqwest::{Client, Method, RequestBuilder};
use sagamesh_testkit::TestDatabase;
use sqlx::{Postgres, Transaction};

/// A transaction that does not wait for locks.
pub(crate) async fn impatient(database: &TestDatabase) -> Transaction<'static, Postgres> {
    let mut transaction = database.pool().begin().await.unwrap();
    sqlx::query("set local lock_timeout = '50ms'").execute(&mut *transaction).await.unwrap();
    transaction
}

/// The SQLSTATE and the violated constraint.
pub(crate) fn violation<T: std::fmt::Debug>(result: sqlx::Result<T>) -> (String, Option<String>) {
    let error = result.unwrap_err();
    let error = error.as_database_error().unwrap();
    (error.code().unwrap().into_owned(), error.constraint().map(str::to_owned))
}

/// Calls the routes of a service over a real socket.
pub(crate) struct Caller {
    client: Client,
    root: String,
}

impl Caller {
    pub(crate) async fn new(router: Router) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let root = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move { axum::serve(listener, router).await });
        Self { client: Client::new(), root }
    }

    pub(crate) fn request(&self, method: &str, path: &str) -> RequestBuilder {
        self.client.request(Method::from_bytes(method.as_bytes()).unwrap(), format!("{}{path}", self.root))
    }
}
