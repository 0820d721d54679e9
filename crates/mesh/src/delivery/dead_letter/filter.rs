//! Which letters are meant.

use serde::Deserialize;
use uuid::Uuid;

/// Letters that agree with everything that is given. Without a state: those that wait, whoever discarded the others; letters
/// named by id are meant in any state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Filter {
    /// These and no others.
    pub(crate) ids: Option<Vec<i64>>,
    /// The subscriber that did not settle the fact.
    pub(crate) subscriber: Option<String>,
    /// The code of the reason: `rejected`, `attempts_exhausted`, `behind`, `newer_version`, `bad_body` ...
    pub(crate) reason: Option<String>,
    /// In which state.
    pub(crate) state: Option<StateFilter>,
    /// The type of the fact, with its major: `orders.order_created.v1`.
    pub(crate) event_type: Option<String>,
    /// The key of the fact.
    pub(crate) key: Option<String>,
    /// The flow of the fact.
    pub(crate) flow: Option<Uuid>,
    /// The fact.
    pub(crate) event_id: Option<Uuid>,
}

/// States that a question may be about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StateFilter {
    Parked,
    Dead,
    Discarded,
    All,
}

impl Filter {
    /// The states as the table knows them.
    pub(crate) fn states(&self) -> Vec<String> {
        let states: &[&str] = match (self.state, &self.ids) {
            (Some(StateFilter::Parked), _) => &["parked"],
            (Some(StateFilter::Dead), _) => &["dead"],
            (Some(StateFilter::Discarded), _) => &["discarded"],
            (Some(StateFilter::All), _) | (None, Some(_)) => &["parked", "dead", "discarded"],
            (None, None) => &["parked", "dead"],
        };
        states.iter().map(|state| (*state).to_owned()).collect()
    }
}

/// What a filter looks at.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) id: i64,
    pub(crate) subscriber: &'a str,
    pub(crate) reason: &'a str,
    pub(crate) state: &'a str,
    pub(crate) event_type: &'a str,
    pub(crate) key: &'a str,
    pub(crate) flow: Option<Uuid>,
    pub(crate) event_id: Uuid,
}

impl Filter {
    /// Whether a letter agrees: the same as the conditions of the queries, for a memory that knows none.
    pub(crate) fn takes(&self, letter: &Candidate<'_>) -> bool {
        let agrees = |wanted: &Option<String>, is: &str| wanted.as_deref().is_none_or(|wanted| wanted == is);
        self.ids.as_ref().is_none_or(|ids| ids.contains(&letter.id))
            && agrees(&self.subscriber, letter.subscriber)
            && agrees(&self.reason, letter.reason)
            && self.states().iter().any(|state| state == letter.state)
            && agrees(&self.event_type, letter.event_type)
            && agrees(&self.key, letter.key)
            && self.flow.is_none_or(|flow| letter.flow == Some(flow))
            && self.event_id.is_none_or(|event| letter.event_id == event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_discarded_is_meant_only_when_it_is_named() {
        assert_eq!(Filter::default().states(), ["parked", "dead"]);
        let named = Filter { ids: Some(vec![1]), ..Filter::default() };
        assert_eq!(named.states(), ["parked", "dead", "discarded"]);
        let discarded = Filter { state: Some(StateFilter::Discarded), ids: Some(vec![1]), ..Filter::default() };
        assert_eq!(discarded.states(), ["discarded"]);
    }

    #[test]
    fn a_letter_is_taken_when_it_agrees_with_everything_that_is_given() {
        let (flow, event_id) = (Some(Uuid::from_u128(1)), Uuid::from_u128(2));
        let letter = Candidate {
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
            assert!(agreeing.takes(&letter), "{agreeing:?}");
            assert!(!other.takes(&letter), "{other:?}");
        }
        assert!(none.takes(&letter));
        assert!(!none.takes(&Candidate { state: "discarded", ..letter }), "only when it is named");
    }
}
