//! The marks of events and the routes of actions: the format of `roles.json`.
//!
//! They are not in the catalogue, because released tools refuse a catalogue with an unknown field. They are not in the
//! schemas either, so a released event can be marked without a new revision.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The roles that the catalogue has no place for. Events are named `<domain>.<event>`, whatever their major version.
///
/// # Examples
/// ```
/// let mut roles = sagamesh_contracts::Roles::default();
/// roles.rests.insert("orders.payment_requested".to_owned());
/// roles.set_route("payments", "record-payment", "POST /webhook");
///
/// assert_eq!(roles.route("payments", "record-payment"), Some("POST /webhook"));
/// assert!(roles.of_service("payments").rests.is_empty());
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Roles {
    /// The events at which a flow rests until someone outside acts.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub rests: BTreeSet<String>,
    /// The events that are expected after an end, such as a refund or a reopening.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub after_end: BTreeSet<String>,
    /// The events that an operator may publish.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub offered: BTreeSet<String>,
    /// The route of each action that has a known one: from `<service>/<action>` to, for example, `POST /pay`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub routes: BTreeMap<String, String>,
}

impl Roles {
    /// The action under which the catalogue lists a service's offered events, so that every tool counts them as
    /// published. It is no request from outside.
    pub const OPERATOR: &str = "operator-act";

    /// Whether it has neither a mark nor a route.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Each mark by its name, with the events that have it.
    pub fn marks(&self) -> [(&'static str, &BTreeSet<String>); 3] {
        [("rests", &self.rests), ("after_end", &self.after_end), ("offered", &self.offered)]
    }

    /// The route of a service's action, if it is known.
    pub fn route(&self, service: &str, action: &str) -> Option<&str> {
        self.routes.get(&format!("{service}/{action}")).map(String::as_str)
    }

    /// Records the route of a service's action.
    pub fn set_route(&mut self, service: &str, action: &str, route: &str) {
        self.routes.insert(format!("{service}/{action}"), route.to_owned());
    }

    /// Adds the marks and routes of `other`.
    pub fn merge(&mut self, other: Self) {
        self.rests.extend(other.rests);
        self.after_end.extend(other.after_end);
        self.offered.extend(other.offered);
        self.routes.extend(other.routes);
    }

    /// Keeps the marks and routes of the events and actions whose full names `keep` accepts.
    pub fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.rests.retain(|event| keep(event));
        self.after_end.retain(|event| keep(event));
        self.offered.retain(|event| keep(event));
        self.routes.retain(|action, _| keep(action));
    }

    /// The marks of one service's events, and the routes of its actions.
    #[must_use]
    pub fn of_service(&self, service: &str) -> Self {
        let mut own = self.clone();
        own.retain(|name| Self::owner(name) == service);
        own
    }

    /// The service in `<domain>.<event>` or `<service>/<action>`.
    pub fn owner(name: &str) -> &str {
        name.split(['.', '/']).next().unwrap_or(name)
    }
}
