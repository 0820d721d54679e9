//! Runs a service inside an application that keeps its own `main`, listener, logging and signals.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use futures_util::future::BoxFuture;
use sqlx::PgPool;
use sqlx::migrate::Migrator;

use super::cli;
use super::service::Service;
use super::startup::{self, DefinitionError, Process, Role};
use crate::admin::replay::sandbox;
use crate::base::config::Config;
use crate::base::context::ServiceContext;
use crate::base::lifecycle::Lifecycle;
use crate::base::metrics;
use crate::handler::tx::publisher::Publisher;
use crate::http::{self, ProbeReply};
use crate::postgres::declaring::{DeclaredEvent, DeclaredEvents};
use crate::postgres::{sandboxed, schema};
use crate::sidecar::handler::RemoteSubscriber;

/// The subcommands that `meshctl` and the chart run, other than `serve`.
const SUBCOMMANDS: [&str; 4] = ["describe", "migrate", "check", "relay"];

/// The relay, the subscribers and the timers of a [`Service`], running as tasks of an application.
///
/// They have connections of their own, so a backlog of events never takes the application's. Dropping this value stops them
/// without waiting.
///
/// # Examples
/// ```
/// use axum::Router;
/// use sagamesh::{Service, config::Config};
///
/// async fn serve(service: Service, pool: sqlx::PgPool, app: Router) -> anyhow::Result<()> {
///     let mesh = service.start(Config::from_env()?, &pool).await?;
///     let listener = tokio::net::TcpListener::bind("0.0.0.0:8080").await?;
///     axum::serve(listener, app.merge(mesh.routes())).with_graceful_shutdown(mesh.stopping()).await?;
///     mesh.shutdown().await
/// }
/// ```
#[derive(Debug)]
#[must_use = "dropping it stops the relay and the subscribers"]
pub struct Embedded {
    context: Arc<ServiceContext>,
    lifecycle: Lifecycle,
    routes: Router,
    publishers: Vec<&'static str>,
    drain: Duration,
}

impl Config {
    /// Reads the `MESH_` variables of the process, and leaves its command line alone.
    ///
    /// # Errors
    /// All mistakes in the variables, as [`ConfigErrors`](crate::config::ConfigErrors).
    pub fn from_env() -> anyhow::Result<Self> {
        cli::parse_environment()
    }
}

impl Service {
    /// If the program's first argument is `describe`, `migrate`, `check` or `relay`, runs that subcommand and **exits the
    /// process**. Otherwise it returns the service. `meshctl` and the chart run a program with these.
    ///
    /// Call it first in the application's `main`, before logging is set up.
    pub async fn exit_on_subcommand(self) -> Self {
        if !std::env::args_os().nth(1).is_some_and(|first| SUBCOMMANDS.iter().any(|known| first == *known)) {
            return self;
        }
        let ended = self.main().await;
        std::process::exit((0..=u8::MAX).find(|code| ExitCode::from(*code) == ended).map_or(1, i32::from))
    }

    /// Applies the runtime's migrations and the service's, as the subcommand `migrate` does. This is for an application that
    /// migrates when it starts.
    ///
    /// # Errors
    /// When a migration fails, or the database is another service's.
    pub async fn apply_migrations(&self, pool: &PgPool) -> anyhow::Result<()> {
        schema::migrate_service(&*pool.connect_options(), self.name, &self.migrations).await
    }

    /// Starts the service as tasks of the current runtime. It binds no port, and installs neither logging nor signal handlers.
    /// Metrics go to the application's recorder if it has installed one by now.
    ///
    /// `pool` is the application's own. It is only used to check that the events which are published in its transactions
    /// reach this relay.
    ///
    /// # Errors
    /// Whatever would end the start of [`Service::main`], and a pool that leads to another database than `config`.
    pub async fn start(self, config: Config, pool: &PgPool) -> anyhow::Result<Embedded> {
        self.boxed_start(config, pool.clone()).await
    }

    /// Boxed, so that the runtime is not compiled again in every application.
    #[inline(never)]
    fn boxed_start(self, config: Config, pool: PgPool) -> BoxFuture<'static, anyhow::Result<Embedded>> {
        Box::pin(async move {
            let role = if sandbox::is_asked_for(&config.process)? { Role::Sandbox } else { Role::Serve };
            let process = Process::new(&self, role);
            let exposition = metrics::install().ok();
            let (pools, broker) = startup::connect(&self, &config, &process).await?;
            let mut theirs = pool.acquire().await.context("reach the database of the application's pool")?;
            sandboxed::check(&mut theirs).await?;
            if schema::owner(&mut theirs).await? != schema::owner(&mut *pools.work.acquire().await?).await? {
                return Err(DefinitionError::OtherDatabase.into());
            }
            let registry = self.registry.clone();
            let publishers = self.publishers();
            let parts = startup::Backend::spawn(self, &config, pools, &process, &broker);
            let readiness = process.lifecycle.readiness();
            // Reset the fallback: it is wrapped in the runtime's layers, and would replace the application's.
            let routes =
                http::router(readiness, parts.routes.clone(), parts.openapi.clone(), exposition).reset_fallback();
            startup::spawn(parts, registry, &config.process, &process, &broker);
            let Process { context, lifecycle, .. } = process;
            tracing::info!(service = context.name, build = context.build, instance = %context.instance, ?role, "starting");
            Ok(Embedded { context, lifecycle, routes, publishers, drain: config.process.drain })
        })
    }

    /// The whole of the sidecar: a service without code of its own, for a program that publishes through SQL.
    ///
    /// With `subscribers`, it also consumes in the program's place. With `events`, a list of rows of `mesh.declared_event`, the
    /// program may publish only those. `complete` adds the program's other declarations to the service.
    #[doc(hidden)]
    pub fn sidecar_main(
        name: &'static str,
        build: &'static str,
        arguments: Vec<OsString>,
        subscribers: Option<Vec<RemoteSubscriber>>,
        events: Option<Vec<DeclaredEvent>>,
        complete: Box<dyn FnOnce(Self) -> Self + Send>,
    ) -> BoxFuture<'static, ExitCode> {
        Box::pin(async move {
            let mut migrations = Migrator::DEFAULT;
            // The relay must ignore the program's own migration history, which may have the default name.
            migrations.dangerous_set_table_name("mesh.no_migrations");
            let mut service = Self::new(name, build, migrations);
            service.declared_events = Some(DeclaredEvents(events));
            let service = match subscribers {
                Some(subscribers) => subscribers.into_iter().fold(service, Self::subscribe_remote),
                None => service.with_external_consumer(),
            };
            let service = complete(service);
            match cli::parse_arguments(name, build, [name.into()].into_iter().chain(arguments)) {
                Ok(invocation) => startup::invoke(service, invocation).await,
                Err(code) => code,
            }
        })
    }
}

impl Embedded {
    /// A handle that publishes in the application's transactions. Timelines show `name` as the origin of its events; declare
    /// them under it with [`Service::publisher`]. A name that is not declared gets a warning in the log.
    #[must_use]
    pub fn publisher(&self, name: &str) -> Publisher {
        if !self.publishers.contains(&name) && self.context.undeclared_publishers.is_new(name) {
            tracing::warn!(
                publisher = name,
                declared = ?self.publishers,
                "this publisher is not declared: correct its name, or declare it with `Service::publisher`"
            );
        }
        Publisher::new(&self.context, name)
    }

    /// `/livez`, `/readyz` and the service's own routes, to merge into the application's router. It has `/metrics` too,
    /// unless the application has its own recorder.
    pub fn routes(&self) -> Router {
        self.routes.clone()
    }

    /// Answers a `GET` of `/livez`, `/readyz` or `/metrics`, for an application on another framework than axum.
    ///
    /// # Examples
    /// ```
    /// async fn is_ready(mesh: &sagamesh::Embedded) -> bool {
    ///     mesh.probe("/readyz").await.status == 200
    /// }
    /// ```
    pub fn probe(&self, path: &str) -> impl Future<Output = ProbeReply> + Send + use<> {
        http::probe(self.routes(), path)
    }

    /// Completes when the tasks begin to stop. Before [`Embedded::shutdown`] that means that one of them has failed, and the
    /// application should exit so that it is restarted.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        self.lifecycle.soft().clone().cancelled_owned()
    }

    /// Takes no new work, and waits for what is in flight for at most `MESH_DRAIN_SECONDS`.
    ///
    /// # Errors
    /// When work was interrupted, or a task had failed. No event is lost either way.
    pub async fn shutdown(self) -> anyhow::Result<()> {
        startup::stop(&self.lifecycle, self.drain).await
    }
}

impl Drop for Embedded {
    fn drop(&mut self) {
        self.lifecycle.stop();
    }
}
