//! Export of spans over OTLP/HTTP.

use std::future::Future;
use std::time::Duration;

use opentelemetry_otlp::{ExporterBuildError, Protocol, SpanExporter as OtlpExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use tokio::runtime::{Builder, Runtime};

use super::environment::of_the_process;

/// How long one export may take before its spans are dropped.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why spans cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum OtlpError {
    /// The exporter refuses its endpoint.
    #[error("the OTLP exporter cannot be built")]
    Exporter(#[from] ExporterBuildError),
    /// No thread or no poller for the exporter.
    #[error("the OTLP exporter cannot start its runtime")]
    Runtime(#[from] std::io::Error),
}

/// Creates the tracer provider. With an endpoint's full URL, spans are exported in batches. Without one they only get ids,
/// which is enough for context propagation.
pub(super) fn provider(endpoint: Option<&str>, resource: Resource) -> Result<SdkTracerProvider, OtlpError> {
    let builder = SdkTracerProvider::builder().with_resource(resource);
    Ok(match endpoint {
        Some(endpoint) => {
            super::conventions::spans_are_exported();
            builder.with_batch_exporter(OwnRuntime::new(endpoint)?).build()
        }
        None => builder.build(),
    })
}

/// An exporter that brings the runtime of its HTTP client.
///
/// The batch processor drives exports on a thread of its own, where no tokio runtime is entered and the asynchronous
/// client would panic. With a private single-threaded runtime on that thread, a flush also works from any thread and
/// after the service's runtime has stopped.
#[derive(Debug)]
struct OwnRuntime {
    exporter: OtlpExporter,
    runtime: Runtime,
}

impl OwnRuntime {
    fn new(endpoint: &str) -> Result<Self, OtlpError> {
        let builder = OtlpExporter::builder().with_http().with_protocol(Protocol::HttpBinary).with_endpoint(endpoint);
        // The exporter reads these variables itself, unless it is given a timeout.
        let is_set = ["OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT"].map(of_the_process);
        let exporter = if is_set == [None, None] { builder.with_timeout(EXPORT_TIMEOUT) } else { builder }.build()?;
        Ok(Self { exporter, runtime: Builder::new_current_thread().enable_all().build()? })
    }
}

impl SpanExporter for OwnRuntime {
    fn export(&self, batch: Vec<SpanData>) -> impl Future<Output = OTelSdkResult> + Send {
        std::future::ready(self.runtime.block_on(self.exporter.export(batch)))
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn shutdown(&self) -> OTelSdkResult {
        self.exporter.shutdown()
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests;
