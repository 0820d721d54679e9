//! A replica that can crash at any point, like a process on SIGKILL.

use sagamesh::config::{Config, ProcessConfig};
use sagamesh::testing::{Running, RunningKv};
use sagamesh::{KvService, Service};
use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;

/// A service in its own Tokio runtime. Dropping it aborts all its tasks and closes its connections.
pub(crate) struct Replica {
    runtime: Option<Runtime>,
    _running: Box<dyn Send + Sync>,
}

impl Replica {
    pub(crate) async fn start(service: Service, config: Config) -> Self {
        let start = |runtime: &Runtime| runtime.block_on(Running::start(service, config));
        Self::start_with(start).await
    }

    pub(crate) async fn start_relay(service: Service, config: Config) -> Self {
        let start = |runtime: &Runtime| runtime.block_on(Running::start_relay(service, config));
        Self::start_with(start).await
    }

    pub(crate) async fn start_kv(service: KvService, config: ProcessConfig) -> Self {
        Self::start_with(|runtime| runtime.block_on(RunningKv::start(service, config))).await
    }

    async fn start_with<R: Send + Sync + 'static>(
        start: impl FnOnce(&Runtime) -> anyhow::Result<R> + Send + 'static,
    ) -> Self {
        let started = spawn_blocking(|| {
            let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
            let running = start(&runtime).unwrap();
            Self { runtime: Some(runtime), _running: Box::new(running) }
        });
        started.await.unwrap()
    }

    /// Stops the replica without a graceful shutdown.
    pub(crate) fn crash(self) {
        drop(self);
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
