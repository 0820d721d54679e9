//! Starts and stops the observer's HTTP server and background tasks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::serve::ListenerExt;
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, JoinSet};

use crate::access::Access;
use crate::client::MeshClient;
use crate::config::Config;
use crate::state::Observer;
use crate::store::Store;
use crate::{http, sync};

/// How long requests in flight may take at shutdown.
const DRAIN: Duration = Duration::from_secs(5);

/// An observer that serves and follows the stream. Dropping it ends both.
#[derive(Debug)]
pub struct Server {
    observer: Observer,
    address: SocketAddr,
    http: JoinHandle<std::io::Result<()>>,
    tasks: JoinSet<()>,
}

impl Server {
    /// Migrates the database, reads the declarations and starts to serve. It catches up in the background.
    ///
    /// # Errors
    /// When the address is taken, or the database or the declarations cannot be read.
    pub async fn start(config: &Config, access: Access, mesh: Arc<dyn MeshClient>) -> anyhow::Result<Self> {
        let listener =
            TcpListener::bind(config.listen).await.with_context(|| format!("cannot listen on {}", config.listen))?;
        let address = listener.local_addr()?;
        let (store, (declarations, roles)) =
            tokio::try_join!(Store::open(&config.database_url), mesh.declarations_and_roles())?;
        let observer = Observer::new(mesh, store, declarations, &roles)?;
        if config.rebuild {
            sync::reset(&observer, "requested").await.context("cannot empty the observer's database")?;
        }
        let tasks = sync::spawn(&observer, config.retention);
        // A live update is a small write, which Nagle's algorithm would hold back. Without the option it is only slower.
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        let service = http::router(&observer, access, config.path_prefix.clone())
            .into_make_service_with_connect_info::<SocketAddr>();
        let serve = axum::serve(listener, service).with_graceful_shutdown(observer.shutdown.clone().cancelled_owned());
        Ok(Self { observer, address, http: tokio::spawn(serve.into_future()), tasks })
    }

    /// The address that it serves on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until a background task ends, which only a bug makes it do. The page would go stale unnoticed from then on.
    pub async fn failed(&mut self) -> anyhow::Error {
        let panic = self.tasks.join_next().await.and_then(Result::err);
        anyhow::anyhow!("a task of the observer ended: {}", panic.map(|panic| panic.to_string()).unwrap_or_default())
    }

    /// Finishes the requests in flight, and ends.
    pub async fn stop(mut self) {
        self.observer.shutdown.cancel();
        self.tasks.shutdown().await;
        // A client that does not read its response is disconnected after the timeout.
        let _ = tokio::time::timeout(DRAIN, &mut self.http).await;
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.observer.shutdown.cancel();
        self.http.abort();
    }
}
