//! Installs the process's `tracing` subscriber for log lines and spans.

use std::io::{self, IsTerminal};
use std::time::Duration;

use opentelemetry::InstrumentationScope;
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::trace::SdkTracerProvider;
use tracing::level_filters::LevelFilter;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::{EnvFilter, ParseError, Targets, filter_fn};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

use super::environment::{of_the_process, resource, traces_endpoint};
use super::otlp::{self, OtlpError};
use crate::base::config::log_format::LogFormat;
use crate::base::context::ServiceContext;
use crate::base::panics;

/// How long the last spans may take to flush at exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// Why telemetry cannot start.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The filter is not in the syntax of `tracing_subscriber::EnvFilter`.
    #[error("the log filter cannot be read")]
    Filter(#[from] ParseError),
    /// Spans cannot be exported.
    #[error(transparent)]
    Otlp(#[from] OtlpError),
    /// The process already has a `tracing` subscriber.
    #[error("the process has a log subscriber already")]
    Installed(#[from] TryInitError),
}

/// A guard for the logs and traces of the process. Dropping it flushes pending spans, even after a failure.
#[derive(Debug)]
#[must_use = "dropping it ends the export of spans"]
pub struct Telemetry {
    provider: SdkTracerProvider,
}

impl Telemetry {
    /// Installs the global `tracing` subscriber. Log lines go to standard output, and so does the place of a handler's panic.
    ///
    /// # Errors
    /// [`TelemetryError`]; nothing is installed then.
    pub fn init(
        context: &ServiceContext,
        format: LogFormat,
        filter: &str,
        otlp_endpoint: Option<&str>,
    ) -> Result<Self, TelemetryError> {
        let filter = EnvFilter::try_new(filter)?;
        let endpoint = match traces_endpoint(otlp_endpoint, &of_the_process) {
            Ok(Some(_)) if !cfg!(feature = "otlp") => {
                Err("this program was built without the feature `otlp` of `sagamesh`")
            }
            endpoint => endpoint,
        };
        let url = endpoint.as_ref().ok().and_then(Option::as_deref);
        let provider = otlp::provider(url, resource(context, &of_the_process))?;
        tracing_subscriber::registry().with(lines(format).with_filter(filter)).with(spans(&provider)).try_init()?;
        panics::install_hook();
        if let Err(why) = endpoint {
            tracing::warn!(why, "no spans are exported");
        }
        Ok(Self { provider })
    }

    /// Flushes pending spans and stops the export.
    pub fn shut_down(&self) {
        // A second call has nothing to do, and an unreachable collector can only be logged at this point.
        if let Err(error) = self.provider.shutdown_with_timeout(FLUSH_TIMEOUT) {
            tracing::debug!(%error, "the last spans were not exported");
        }
    }
}

impl Drop for Telemetry {
    fn drop(&mut self) {
        self.shut_down();
    }
}

/// Prints the runtime's log to standard error, for a command that has no log settings. A subscriber of the program's own stays.
pub(crate) fn log_to_standard_error() {
    let lines = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_ansi(false).with_target(false);
    let filter = Targets::new().with_target(env!("CARGO_CRATE_NAME"), LevelFilter::INFO);
    // The filter is global. A filter of the only layer drops the line after each of sqlx's checks whether to log a notice.
    tracing_subscriber::registry().with(lines).with(filter).try_init().ok();
}

fn lines<S>(format: LogFormat) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    let layer = tracing_subscriber::fmt::layer().with_writer(io::stdout).with_ansi(io::stdout().is_terminal());
    match format {
        LogFormat::Text => layer.boxed(),
        LogFormat::Json => layer.json().flatten_event(true).with_span_list(false).boxed(),
    }
}

/// Keeps a trace id for every span of level info and above, independent of the log filter: a quiet log must not cut a
/// trace.
pub(super) fn spans<S>(provider: &SdkTracerProvider) -> impl Layer<S> + use<S>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
{
    let scope = InstrumentationScope::builder("mesh").with_version(env!("CARGO_PKG_VERSION")).build();
    tracing_opentelemetry::layer()
        .with_tracer(provider.tracer_with_scope(scope))
        .with_location(false)
        .with_threads(false)
        // Busy and idle times cost two clock readings in each poll, and only an exporter reads them.
        .with_tracked_inactivity(super::conventions::is_exported())
        // The hint lets the `log` crate drop the debug line of each SQL statement without asking the subscriber.
        .with_filter(filter_fn(is_traced).with_max_level_hint(LevelFilter::INFO))
}

/// Spans from info up, and the warnings and errors that happen in them.
fn is_traced(metadata: &Metadata<'_>) -> bool {
    let least = if metadata.is_span() { LevelFilter::INFO } else { LevelFilter::WARN };
    *metadata.level() <= least
}
