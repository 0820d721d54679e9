//! Reads the standard `OTEL_*` variables. The SDK itself reads those for sampling, batching and headers.
//!
//! A platform may set them for every pod, so an unsupported value is a warning and never prevents start-up.

use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use percent_encoding::percent_decode_str;

use crate::base::context::ServiceContext;

/// Looks up a variable; an empty one is not set.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(crate) fn of_the_process(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Returns the endpoint for spans, if any. `own` is `MESH_OTLP_ENDPOINT`, which overrides the `OTEL_*` endpoints.
///
/// # Errors
/// Why nothing is exported although the variables ask for it.
pub(crate) fn traces_endpoint(own: Option<&str>, variable: Environment<'_>) -> Result<Option<String>, &'static str> {
    let is = |name: &str, value: &str| variable(name).is_some_and(|given| given.eq_ignore_ascii_case(value));
    if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
        return Ok(None);
    }
    if let Some(own) = own {
        return Ok(Some(traces_url(own)));
    }
    let general = || variable("OTEL_EXPORTER_OTLP_ENDPOINT").map(|base| traces_url(&base));
    let Some(endpoint) = variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").or_else(general) else { return Ok(None) };
    let protocol = variable("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL").or_else(|| variable("OTEL_EXPORTER_OTLP_PROTOCOL"));
    if protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case("grpc")) {
        return Err("OTEL_EXPORTER_OTLP_PROTOCOL is grpc, and only http/protobuf is supported");
    }
    if !crate::base::config::is_plain_http(&endpoint) {
        return Err("OTEL_EXPORTER_OTLP_ENDPOINT is not http://host:port; TLS is left to a collector near the service");
    }
    Ok(Some(endpoint))
}

/// Builds the resource attributes of every span. A later value for a key overrides an earlier one.
pub(crate) fn resource(context: &ServiceContext, variable: Environment<'_>) -> Resource {
    let listed = variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let decoded = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
    let listed = listed.split(',').filter_map(|pair| pair.split_once('='));
    Resource::builder_empty()
        .with_detector(Box::new(opentelemetry_sdk::resource::TelemetryResourceDetector))
        .with_service_name(context.name)
        .with_attribute(KeyValue::new("service.version", context.build))
        .with_attribute(KeyValue::new("service.instance.id", context.instance.to_string()))
        .with_attributes(listed.map(|(key, value)| KeyValue::new(decoded(key), decoded(value))))
        .with_attributes(variable("OTEL_SERVICE_NAME").map(|name| KeyValue::new("service.name", name)))
        .build()
}

/// The address for traces: a collector's base address gets the path of the specification, a full one is kept.
pub(super) fn traces_url(endpoint: &str) -> String {
    let base = endpoint.trim_end_matches('/');
    if base.ends_with(TRACES_PATH) { base.to_owned() } else { format!("{base}{TRACES_PATH}") }
}

/// Where traces are posted below a collector's base address.
const TRACES_PATH: &str = "/v1/traces";

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn among<'a>(variables: &'a [(&str, &str)]) -> impl Fn(&str) -> Option<String> + 'a {
        |name| variables.iter().find(|(set, _)| *set == name).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn the_endpoint_is_found_as_the_specification_says() {
        let general = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://c:4318/base/");
        let traces = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://t:4318/exact");
        let found = |own, variables: &[(&str, &str)]| traces_endpoint(own, &among(variables));
        let at = |url: &str| Ok(Some(url.to_owned()));
        assert_eq!(found(None, &[]), Ok(None));
        assert_eq!(found(None, &[general]), at("http://c:4318/base/v1/traces"));
        assert_eq!(found(None, &[general, traces]), at("http://t:4318/exact"));
        assert_eq!(found(Some("http://own:4318"), &[general, traces]), at("http://own:4318/v1/traces"));
        assert_eq!(found(Some("http://own:4318"), &[("OTEL_SDK_DISABLED", "TRUE")]), Ok(None));
        assert_eq!(found(None, &[general, ("OTEL_TRACES_EXPORTER", "none")]), Ok(None));
        assert!(found(None, &[general, ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")]).unwrap_err().contains("grpc"));
        assert!(found(None, &[("OTEL_EXPORTER_OTLP_ENDPOINT", "https://c")]).unwrap_err().contains("TLS"));
    }

    #[test]
    fn the_variables_name_the_service_and_add_to_its_resource() {
        let context = ServiceContext::new("orders", "1.2.3", Arc::new(crate::base::clock::System));
        let value = |variables: &[(&str, &str)], key: &'static str| {
            resource(&context, &among(variables)).get(&key.into()).unwrap().to_string()
        };
        let listed = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=listed, team = a%2Cb");
        assert_eq!(value(&[], "service.name"), "orders");
        assert_eq!(value(&[listed], "service.name"), "listed");
        assert_eq!(value(&[listed, ("OTEL_SERVICE_NAME", "named")], "service.name"), "named");
        assert_eq!((value(&[listed], "team"), value(&[listed], "service.version")), ("a,b".into(), "1.2.3".into()));
    }
}
