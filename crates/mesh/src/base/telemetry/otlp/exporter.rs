//! Posts batches of spans to a collector.

use std::time::Duration;

use opentelemetry_otlp::{Protocol, SpanExporter as OtlpExporter, WithExportConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use tokio::runtime::{Builder, Runtime};

use super::OtlpError;
use crate::base::telemetry::environment::of_the_process;

/// How long one export may take before its spans are dropped.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// An exporter that brings the runtime of its HTTP client.
///
/// The batch processor drives exports on a thread of its own, where no tokio runtime is entered and the asynchronous
/// client would panic. With a private single-threaded runtime on that thread, a flush also works from any thread and
/// after the service's runtime has stopped.
#[derive(Debug)]
pub(super) struct OwnRuntime {
    exporter: OtlpExporter,
    runtime: Runtime,
}

impl OwnRuntime {
    pub(super) fn new(endpoint: &str) -> Result<Self, OtlpError> {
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
