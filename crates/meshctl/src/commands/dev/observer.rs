//! The observer of a run. It runs inside the supervisor, so that it needs no program of its own.

use std::fs::File;
use std::sync::Arc;

use anyhow::Context;
use client::target::{ObserverRecord, Target};
use observer::{Config, Server};
use sandbox::ports::Port;
use tracing_subscriber::EnvFilter;

use super::mesh::DevMesh;
use crate::commands::observer::{LOG_FILTER, access, start};

/// The observer's name in `--without`.
pub(super) const NAME: &str = "observer";
const PORT: u16 = 8080;

#[derive(Debug)]
pub(super) struct DevObserver {
    pub(super) server: Server,
    pub(super) record: ObserverRecord,
    _port: Port,
}

impl DevObserver {
    pub(super) async fn start(mesh: &DevMesh) -> anyhow::Result<Self> {
        let path = mesh.logs().join("observer.log");
        let log = File::options().create(true).append(true).open(&path);
        let log = Arc::new(log.with_context(|| format!("cannot write {}", path.display()))?);
        // A program that embeds this command may already have installed a tracing subscriber.
        let subscriber = tracing_subscriber::fmt().with_env_filter(EnvFilter::new(LOG_FILTER));
        let _ = subscriber.with_ansi(false).with_writer(log).try_init();

        let port = Port::take(Some(PORT))?;
        let (database_url, nats_creds) = mesh.prepare_observer().await?;
        let config = Config::new(port.address(), database_url.clone());
        let target = Target { credentials: Some(nats_creds.clone()), ..mesh.target() };
        let server = start(&config, access(&config)?, &target, None).await.context("cannot start the observer")?;
        let record = ObserverRecord { http_url: format!("http://{}", server.address()), database_url, nats_creds };
        Ok(Self { server, record, _port: port })
    }
}
