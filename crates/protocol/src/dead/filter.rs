//! Selects dead letters.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Selects the dead letters that match every given field. Discarded ones match only when `state` or `ids` asks for them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Filter {
    /// These dead letters only.
    pub ids: Option<Vec<i64>>,
    /// The subscriber that did not settle the event.
    pub subscriber: Option<String>,
    /// The code of the reason, such as `rejected`, `attempts_exhausted` or `behind`.
    pub reason: Option<String>,
    /// The state.
    pub state: Option<StateFilter>,
    /// The event's type with its major version, such as `orders.order_created.v1`.
    pub event_type: Option<String>,
    /// The event's key.
    pub key: Option<String>,
    /// The event's flow.
    pub flow: Option<Uuid>,
    /// The event.
    pub event_id: Option<Uuid>,
}

/// The states that a [`Filter`] can ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateFilter {
    /// Parked until an operator acts, a new build is deployed, or an earlier event is handled.
    Parked,
    /// Rejected, or out of retries.
    Dead,
    /// Discarded by an operator.
    Discarded,
    /// Any of these.
    All,
}

/// The fields of a dead letter that a [`Filter`] compares with its own.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "each is documented in `Filter`")]
pub struct Candidate<'a> {
    pub id: i64,
    pub subscriber: &'a str,
    pub reason: &'a str,
    pub state: &'a str,
    pub event_type: &'a str,
    pub key: &'a str,
    pub flow: Option<Uuid>,
    pub event_id: Uuid,
}

impl Filter {
    /// The names of the states that match.
    #[must_use]
    pub fn states(&self) -> Vec<String> {
        let states: &[&str] = match (self.state, &self.ids) {
            (Some(StateFilter::Parked), _) => &["parked"],
            (Some(StateFilter::Dead), _) => &["dead"],
            (Some(StateFilter::Discarded), _) => &["discarded"],
            (Some(StateFilter::All), _) | (None, Some(_)) => &["parked", "dead", "discarded"],
            (None, None) => &["parked", "dead"],
        };
        states.iter().map(|state| (*state).to_owned()).collect()
    }

    /// Whether a dead letter matches. The PostgreSQL store has the same conditions in its queries.
    #[must_use]
    pub fn takes(&self, dead_letter: &Candidate<'_>) -> bool {
        let agrees = |wanted: &Option<String>, is: &str| wanted.as_deref().is_none_or(|wanted| wanted == is);
        self.ids.as_ref().is_none_or(|ids| ids.contains(&dead_letter.id))
            && agrees(&self.subscriber, dead_letter.subscriber)
            && agrees(&self.reason, dead_letter.reason)
            && self.states().iter().any(|state| state == dead_letter.state)
            && agrees(&self.event_type, dead_letter.event_type)
            && agrees(&self.key, dead_letter.key)
            && self.flow.is_none_or(|flow| dead_letter.flow == Some(flow))
            && self.event_id.is_none_or(|event| dead_letter.event_id == event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn discarded_dead_letters_match_only_by_id_or_state() {
        assert_eq!(Filter::default().states(), ["parked", "dead"]);
        let named = Filter { ids: Some(vec![1]), ..Filter::default() };
        assert_eq!(named.states(), ["parked", "dead", "discarded"]);
        let discarded = Filter { state: Some(StateFilter::Discarded), ids: Some(vec![1]), ..Filter::default() };
        assert_eq!(discarded.states(), ["discarded"]);
    }

    #[test]
    fn a_dead_letter_must_match_every_given_field() {
        let flow = Some(Uuid::from_u128(1));
        let event_id = Uuid::from_u128(2);
        let dead_letter = Candidate {
            id: 17,
            subscriber: "charge",
            reason: "rejected",
            state: "dead",
            event_type: "orders.order_created.v1",
            key: "k",
            flow,
            event_id,
        };
        let text = |text: &str| Some(text.to_owned());
        let none = Filter::default();
        for (agreeing, other) in [
            (Filter { ids: Some(vec![1, 17]), ..none.clone() }, Filter { ids: Some(vec![1]), ..none.clone() }),
            (Filter { subscriber: text("charge"), ..none.clone() }, Filter { subscriber: text("c"), ..none.clone() }),
            (Filter { reason: text("rejected"), ..none.clone() }, Filter { reason: text("behind"), ..none.clone() }),
            (
                Filter { state: Some(StateFilter::Dead), ..none.clone() },
                Filter { state: Some(StateFilter::Parked), ..none.clone() },
            ),
            (
                Filter { event_type: text("orders.order_created.v1"), ..none.clone() },
                Filter { event_type: text("orders.order_created.v2"), ..none.clone() },
            ),
            (Filter { key: text("k"), ..none.clone() }, Filter { key: text("l"), ..none.clone() }),
            (Filter { flow, ..none.clone() }, Filter { flow: Some(event_id), ..none.clone() }),
            (Filter { event_id: Some(event_id), ..none.clone() }, Filter { event_id: flow, ..none.clone() }),
        ] {
            assert!(agreeing.takes(&dead_letter), "{agreeing:?}");
            assert!(!other.takes(&dead_letter), "{other:?}");
        }
        assert!(none.takes(&dead_letter));
        assert!(!none.takes(&Candidate { state: "discarded", ..dead_letter }), "only when it is named");
    }
}
