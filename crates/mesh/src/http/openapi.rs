//! Completes an OpenAPI document with what the runtime adds to every endpoint.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder, ParameterIn};
use utoipa::openapi::security::{HttpAuthScheme, HttpBuilder, SecurityScheme};
use utoipa::openapi::{
    ArrayBuilder, Components, Content, HeaderBuilder, ObjectBuilder, OpenApi, Ref, RefOr, ResponseBuilder, Schema,
    SchemaFormat, Type, schema::SchemaType,
};
use utoipa::{PartialSchema, ToSchema};

use super::cursor::{LIMIT_DEFAULT, LIMIT_MAX};
use super::problem::{Document, MEDIA_TYPE};
use super::{BearerToken, Limit, Page};

/// The problem responses: status, name among the components, description.
const PROBLEMS: [(u16, &str, &str); 9] = [
    (400, "BadRequest", "The body is not JSON, or a path parameter or header is malformed."),
    (401, "Unauthorized", "The service requires a token, and the request has no valid one."),
    (404, "NotFound", "No resource has this id."),
    (408, "Timeout", "The body did not arrive within 30 seconds. Nothing was changed."),
    (
        409,
        "Conflict",
        "The resource's state forbids it, or the same Idempotency-Key is in flight or withholds its reply.",
    ),
    (413, "TooLarge", "The body is larger than 256 KiB."),
    (415, "MediaType", "The body is not application/json in UTF-8."),
    (422, "Invalid", "Invalid fields, listed in `errors`; or the Idempotency-Key was used with another body."),
    (503, "Unavailable", "Temporarily unavailable; Retry-After says when to retry."),
];

/// The document for [`Service::openapi`](crate::Service::openapi), from one that [`utoipa`] derived.
///
/// Endpoints describe only their own parameters, bodies and successful responses. This adds the problem responses that each
/// can give, the idempotency headers of every `POST` and `PUT`, and `token` as the security scheme named `token`.
///
/// ```
/// use utoipa::OpenApi;
///
/// /// Read a greeting
/// #[utoipa::path(get, path = "/greetings/{id}", params(("id" = u32, Path)), responses((status = OK, body = String)))]
/// async fn greeting() {}
///
/// #[derive(OpenApi)]
/// #[openapi(paths(greeting))]
/// struct Api;
///
/// let document = sagamesh::http::openapi(Api::openapi(), None);
/// assert!(document["paths"]["/greetings/{id}"]["get"]["responses"]["404"].is_object());
/// ```
#[must_use]
pub fn openapi(mut api: OpenApi, token: Option<&BearerToken>) -> Value {
    let components = api.components.get_or_insert_default();
    let mut schemas = vec![(Document::name().into_owned(), Document::schema())];
    Document::schemas(&mut schemas);
    components.schemas.extend(schemas);
    if let Some(token) = token {
        let condition = if token.is_optional { " Required if that variable is set." } else { "" };
        let description = format!("A token from {}.{condition}", token.variable);
        let scheme = HttpBuilder::new().scheme(HttpAuthScheme::Bearer).description(Some(description));
        components.add_security_scheme("token", SecurityScheme::Http(scheme.build()));
    }
    for path in api.paths.paths.values_mut() {
        for (operation, changes_state) in [(&mut path.get, false), (&mut path.post, true), (&mut path.put, true)] {
            let Some(operation) = operation else { continue };
            // utoipa would group the endpoints by the names of their Rust modules.
            operation.tags = None;
            add_problems(operation, changes_state, components);
            if changes_state {
                add_headers(operation);
            }
        }
    }
    // A document has only strings as keys, so it always serialises.
    serde_json::to_value(api).unwrap_or_default()
}

fn add_problems(operation: &mut Operation, changes_state: bool, components: &mut Components) {
    let has = |place: ParameterIn| {
        let mut parameters = operation.parameters.iter().flatten();
        parameters.any(|parameter| matches!(parameter, RefOr::T(parameter) if parameter.parameter_in == place))
    };
    let has_path = has(ParameterIn::Path);
    let has_query = has(ParameterIn::Query);
    let creates = operation.responses.responses.contains_key("201");
    for (status, name, description) in PROBLEMS {
        let applies = match status {
            400 => changes_state || has_path,
            401 => operation.security.is_some(),
            404 => has_path && !creates,
            422 => changes_state || has_query,
            503 => true,
            _ => changes_state,
        };
        if applies {
            let problem = Content::new(Some(Ref::from_schema_name(Document::name())));
            let response = ResponseBuilder::new().description(description).content(MEDIA_TYPE, problem);
            components.responses.insert(name.to_owned(), response.into());
            operation.responses.responses.entry(status.to_string()).or_insert(Ref::from_response_name(name).into());
        }
    }
}

fn add_headers(operation: &mut Operation) {
    let text = || ObjectBuilder::new().schema_type(Type::String);
    let header = |schema: ObjectBuilder, description: &str| {
        RefOr::T(HeaderBuilder::new().schema(Some(schema)).description(Some(description)).build())
    };
    let key: Parameter = ParameterBuilder::new()
        .name("Idempotency-Key")
        .parameter_in(ParameterIn::Header)
        .description(Some(
            "A random UUID. A request that is repeated with its key gets the stored response \
             and changes nothing. Keys are kept for a week by default.",
        ))
        .schema(Some(text().min_length(Some(1)).max_length(Some(255))))
        .build();
    operation.parameters.get_or_insert_default().push(RefOr::T(key));
    for (status, response) in operation.responses.responses.iter_mut().filter(|(status, _)| status.starts_with('2')) {
        let RefOr::T(response) = response else { continue };
        let replayed = header(text().enum_values(Some(["true"])), "Set on the stored response to a repeated key.");
        let mut headers = BTreeMap::from([("Idempotency-Replayed".to_owned(), replayed)]);
        if status == "201" {
            let reference = text().format(Some(SchemaFormat::Custom("uri-reference".to_owned())));
            headers.insert("Location".to_owned(), header(reference, "The path of the new resource."));
        }
        response.headers.extend(headers);
    }
}

impl PartialSchema for Limit {
    fn schema() -> RefOr<Schema> {
        let range = ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(1)).maximum(Some(LIMIT_MAX));
        range.default(Some(LIMIT_DEFAULT.into())).into()
    }
}

impl ToSchema for Limit {}

impl<T: ToSchema> PartialSchema for Page<T> {
    fn schema() -> RefOr<Schema> {
        let cursor = ObjectBuilder::new()
            .schema_type(SchemaType::from_iter([Type::String, Type::Null]))
            .description(Some("Pass it as `cursor` to get the next page. Null on the last page."));
        let items = ArrayBuilder::new().items(Ref::from_schema_name(T::name()));
        ObjectBuilder::new()
            .property("items", items)
            .required("items")
            .property("next_cursor", cursor)
            .required("next_cursor")
            .into()
    }
}

/// A page of `Order` is named `OrderPage`. Give it to utoipa's macros by a type alias, or they append the name once more.
impl<T: ToSchema> ToSchema for Page<T> {
    fn name() -> Cow<'static, str> {
        format!("{}Page", T::name()).into()
    }

    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((T::name().into_owned(), T::schema()));
        T::schemas(schemas);
    }
}
