//! Export of spans over OTLP/HTTP.

#[cfg(feature = "otlp")]
mod exporter;

use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;

/// Why spans cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum OtlpError {
    /// The exporter refuses its endpoint.
    #[cfg(feature = "otlp")]
    #[error("the OTLP exporter cannot be built")]
    Exporter(#[from] opentelemetry_otlp::ExporterBuildError),
    /// No thread or no poller for the exporter.
    #[error("the OTLP exporter cannot start its runtime")]
    Runtime(#[from] std::io::Error),
}

/// Creates the tracer provider. With an endpoint's full URL, spans are exported in batches. Without one they only get ids,
/// which is enough for context propagation.
pub(super) fn provider(endpoint: Option<&str>, resource: Resource) -> Result<SdkTracerProvider, OtlpError> {
    let builder = SdkTracerProvider::builder().with_resource(resource);
    Ok(match endpoint {
        #[cfg(feature = "otlp")]
        Some(endpoint) => {
            super::conventions::spans_are_exported();
            builder.with_batch_exporter(exporter::OwnRuntime::new(endpoint)?).build()
        }
        _ => builder.build(),
    })
}

#[cfg(test)]
#[cfg(feature = "otlp")]
mod tests;
