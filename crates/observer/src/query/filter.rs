//! Parses the query strings of lists into filters. An empty value counts as absent, as HTML forms send it.

use std::fmt::Display;
use std::str::FromStr;

use flows::{FlowState, Since, Wait, display_name};
use utoipa::IntoParams;

use crate::clock;
use crate::error::Error;
use crate::store::{Category, ListPosition};
use crate::view::FlowRow;

const LIMIT_MAX: u16 = 200;

/// Selects flows. Everything that is given has to match.
#[derive(Debug, Clone, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct FlowFilter {
    /// Any of these states; repeated, or separated by commas.
    #[param(value_type = Option<Vec<String>>)]
    state: Vec<FlowState>,
    /// The declared kind.
    kind: Option<String>,
    /// The cause of the wait.
    cause: Option<String>,
    /// The service that has to act.
    service: Option<String>,
    /// An event that the flow has: `orders.order_created`, or `OrderCreated`.
    #[param(rename = "type")]
    event: Option<String>,
    /// A context value that an event of the flow has: `tenant=acme`.
    pub(super) context: Option<String>,
    /// The flow that started it, by its id or key.
    #[param(value_type = Option<String>)]
    pub(super) started_by: Option<String>,
    /// Whether the flow has an anomaly.
    anomalous: Option<bool>,
    /// Started then or later: `15m`, `2h`, `7d`, or an instant in RFC 3339.
    #[param(value_type = Option<String>)]
    pub(super) since: Option<Since>,
    /// Started before then, in the same forms.
    #[param(value_type = Option<String>)]
    pub(super) until: Option<Since>,
    /// Flows on a page; 50 by default.
    #[param(minimum = 1, maximum = 200)]
    pub(super) limit: Option<u16>,
    /// The `next_cursor` of the page before.
    #[param(value_type = Option<String>)]
    pub(super) cursor: Option<ListPosition>,
}

/// Selects dead letters.
#[derive(Debug, Clone, Default, PartialEq, Eq, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DeadFilter {
    /// The service.
    pub(super) service: Option<String>,
    /// The subscriber.
    pub(super) subscriber: Option<String>,
    /// The flow, by its id or by the key that it started from.
    #[param(value_type = Option<String>)]
    pub(super) flow: Option<String>,
    /// Whether to list the discarded ones, in place of those that wait.
    pub(super) discarded: Option<bool>,
    /// Continues the list of `service`.
    pub(super) cursor: Option<i64>,
}

impl FlowFilter {
    pub(crate) const PARAMETERS: &[&str] = &[
        "state",
        "kind",
        "cause",
        "service",
        "type",
        "context",
        "started_by",
        "anomalous",
        "since",
        "until",
        "limit",
        "cursor",
    ];

    /// Reads a query string.
    ///
    /// # Errors
    /// [`Error::Invalid`], which names the parameter.
    pub fn parse(query: &str) -> Result<Self, Error> {
        let mut filter = Self::default();
        for (name, value) in pairs(query) {
            match name.as_str() {
                "state" => {
                    for word in value.split(',') {
                        filter.state.push(one_of(&name, word.trim(), FlowState::ALL, FlowState::as_str)?);
                    }
                }
                "cause" => filter.cause = Some(one_of(&name, &value, Wait::codes(), |code| code)?.to_owned()),
                "kind" => filter.kind = Some(value),
                "service" => filter.service = Some(value),
                "type" => filter.event = Some(value),
                "context" if filter.context.is_some() => {
                    return Err(Error::invalid(&name, "only one value can be given"));
                }
                "context" => filter.context = Some(context_pair(&value)?),
                "started_by" => filter.started_by = Some(value),
                "anomalous" => filter.anomalous = Some(parse(&name, &value)?),
                "since" => filter.since = Some(parse(&name, &value)?),
                "until" => filter.until = Some(parse(&name, &value)?),
                "cursor" => filter.cursor = Some(position(&value).ok_or_else(|| bad_cursor(&value))?),
                "limit" => {
                    let limit = value.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
                    let unusable = || Error::invalid(&name, format!("{value:?} is not a number from 1 to {LIMIT_MAX}"));
                    filter.limit = Some(limit.ok_or_else(unusable)?);
                }
                _ => return Err(unknown(&name, &Self::PARAMETERS.join(", "))),
            }
        }
        Ok(filter)
    }

    /// The same selection, whichever of its pages was shown.
    pub(super) fn without_paging(self) -> Self {
        Self { limit: None, cursor: None, ..self }
    }

    pub(super) fn matches(&self, category: &Category) -> bool {
        let agrees = |wanted: &Option<String>, value: Option<&str>| wanted.is_none() || wanted.as_deref() == value;
        let has = |name: &String| category.events.iter().any(|event| event == name || display_name(event) == *name);
        (self.state.is_empty() || self.state.iter().any(|state| state.as_str() == category.state))
            && agrees(&self.kind, category.kind.as_deref())
            && agrees(&self.cause, category.shown_cause())
            && agrees(&self.service, category.service.as_deref())
            && self.anomalous.is_none_or(|anomalous| anomalous == category.anomalous)
            && self.event.as_ref().is_none_or(has)
    }
}

impl DeadFilter {
    pub(crate) const PARAMETERS: &[&str] = &["service", "subscriber", "flow", "discarded", "cursor"];

    /// Reads a query string.
    ///
    /// # Errors
    /// [`Error::Invalid`], which names the parameter.
    pub fn parse(query: &str) -> Result<Self, Error> {
        let mut filter = Self::default();
        for (name, value) in pairs(query) {
            match name.as_str() {
                "service" => filter.service = Some(service_name(&value)?.to_owned()),
                "subscriber" => filter.subscriber = Some(value),
                "flow" => filter.flow = Some(value),
                "cursor" => filter.cursor = Some(value.parse().map_err(|_| bad_cursor(&value))?),
                "discarded" => filter.discarded = Some(parse(&name, &value)?),
                _ => return Err(unknown(&name, &Self::PARAMETERS.join(", "))),
            }
        }
        if filter.cursor.is_some() && filter.service.is_none() {
            return Err(Error::invalid("cursor", "it continues the list of one service, so `service` is needed too"));
        }
        Ok(filter)
    }
}

/// The value of the only parameter that a query string may have.
pub(crate) fn parameter(query: &str, only: &str) -> Result<Option<String>, Error> {
    pairs(query)
        .try_fold(None, |_, (name, value)| if name == only { Ok(Some(value)) } else { Err(unknown(&name, only)) })
}

pub(crate) fn parse<T: FromStr<Err: Display>>(name: &str, value: &str) -> Result<T, Error> {
    value.parse().map_err(|error: T::Err| Error::invalid(name, error.to_string()))
}

/// The name becomes part of a NATS subject, where a dot or a space would make it another request.
pub(super) fn service_name(name: &str) -> Result<&str, Error> {
    if !envelope::is_token(name) {
        return Err(Error::invalid("service", format!("{name:?} cannot be the name of a service")));
    }
    Ok(name)
}

fn context_pair(text: &str) -> Result<String, Error> {
    let is_plain = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_graphic());
    match text.split_once('=').map(|(name, value)| (name.trim(), value.trim())) {
        Some((name, value)) if is_plain(name) && is_plain(value) => Ok(format!("{name}={value}")),
        _ => Err(Error::invalid("context", format!("{text:?} is not a name and a value, such as tenant=acme"))),
    }
}

pub(super) fn cursor(position: ListPosition) -> String {
    format!("{}_{}", position.started_at.unix_millis(), position.flow_id.simple())
}

/// The cursor of a page that begins with this flow.
pub(crate) fn cursor_at(flow: &FlowRow) -> String {
    let flow_id = uuid::Uuid::from_u128(flow.flow_id.as_u128().saturating_add(1));
    cursor(ListPosition { started_at: flow.started_at.0, flow_id })
}

fn position(cursor: &str) -> Option<ListPosition> {
    let (millis, flow_id) = cursor.split_once('_')?;
    Some(ListPosition { started_at: clock::at(millis.parse().ok()?), flow_id: flow_id.parse().ok()? })
}

pub(super) fn pairs(query: &str) -> impl Iterator<Item = (String, String)> {
    let pairs = url::form_urlencoded::parse(query.as_bytes());
    pairs.map(|(name, value)| (name.into_owned(), value.trim().to_owned())).filter(|(_, value)| !value.is_empty())
}

fn one_of<T: Copy>(name: &str, value: &str, all: impl AsRef<[T]>, word: fn(T) -> &'static str) -> Result<T, Error> {
    let all = || all.as_ref().iter().copied();
    let unusable =
        || Error::invalid(name, format!("{value:?} is none of {}", Vec::from_iter(all().map(word)).join(", ")));
    all().find(|one| word(*one) == value).ok_or_else(unusable)
}

fn unknown(name: &str, known: &str) -> Error {
    Error::invalid(name, format!("there is no such parameter, only {known}"))
}

fn bad_cursor(value: &str) -> Error {
    Error::invalid("cursor", format!("{value:?} is not a cursor that a page has given"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_round_trips() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..1_000 {
            let started_at = clock::at(random.i64(..) >> random.u32(0..40));
            let at = ListPosition { started_at, flow_id: uuid::Uuid::from_u128(random.u128(..)) };
            assert_eq!(FlowFilter::parse(&format!("cursor={}", cursor(at))).unwrap().cursor, Some(at));
        }
    }

    #[test]
    fn any_query_parses_or_its_error_names_the_parameter() {
        let names = ["state", "cause", "since", "until", "limit", "cursor", "anomalous", "type", "context", "page"];
        let pieces = ["late", ",", "4294967295", "d", "-9", "_", "%00", "%ff", "ü", "T", "=", "+", "2026-01-31", "0"];
        let mut random = fastrand::Rng::with_seed(2);
        for _ in 0..5_000 {
            let name = random.choice(names).unwrap();
            let value: String = (0..random.usize(0..4)).map(|_| random.choice(pieces).unwrap()).collect();
            match FlowFilter::parse(&format!("kind=&{name}={value}")) {
                Ok(filter) => assert!(filter.since.is_none_or(|since| since.before(clock::at(0)) <= clock::at(0))),
                Err(error) => assert_eq!(error.problem().parameter.as_deref(), Some(name), "{value}"),
            }
        }
    }
}
