//! The preview of a redrive or a discard.

use std::fmt;

use crate::commands::received::Received;
use protocol::operation::Action;
use protocol::{Reply, dead};
use serde::Serialize;

/// The preview of one service.
pub(super) type Preview = Received<Reply<dead::Preview>>;

impl Preview {
    /// The number of selected dead letters that cannot be processed.
    fn refused(&self) -> usize {
        self.content.blocked + self.content.unknown_subscribers.values().sum::<usize>()
    }
}

impl Previews {
    /// The number of eligible dead letters across all services.
    pub(super) fn eligible(&self) -> u64 {
        self.0.iter().map(|preview| preview.content.eligible as u64).sum()
    }

    /// Whether some selected dead letters will remain even on success, because they cannot be processed or exceed one
    /// operation's limit.
    pub(super) fn leave_something(&self) -> bool {
        self.0.iter().any(|preview| preview.refused() > 0 || preview.content.more)
    }
}

impl fmt::Display for Preview {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let set = &self.content;
        write!(f, "{}: {} to {}", self.service, set.eligible, set.action.as_str())?;
        let settled = if set.action == Action::Discard { "discarded already" } else { "settled already" };
        for (count, what) in [
            (set.included, "of them included as earlier or later deliveries of the same keys"),
            (set.discarded, "of them discarded before"),
            (set.already_settled, settled),
            (set.blocked, "blocked by a dead letter of the same key that cannot be redriven"),
        ] {
            if count > 0 {
                write!(f, "\n  {count} {what}")?;
            }
        }
        for (subscriber, count) in &set.unknown_subscribers {
            write!(f, "\n  {count} of `{subscriber}`, which no running build has")?;
        }
        if set.more {
            write!(f, "\n  more dead letters match than one operation can process: run it again afterwards")?;
        }
        Ok(())
    }
}

/// The previews of all services.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(super) struct Previews(pub(super) Vec<Preview>);

impl fmt::Display for Previews {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|preview| writeln!(f, "{preview}"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use uuid::Uuid;

    use super::*;

    fn preview(changes: &Value) -> Preview {
        let mut preview = json!({
            "service": "payments", "action": "redrive", "token": Uuid::from_u128(1), "valid_seconds": 300, "eligible": 9,
            "included": 0, "discarded": 0, "already_settled": 0, "too_old": 0, "unknown_subscribers": {}, "blocked": 0,
            "more": false
        });
        for (field, value) in changes.as_object().unwrap() {
            preview[field] = value.clone();
        }
        serde_json::from_value(preview).unwrap()
    }

    #[test]
    fn refused_or_excess_dead_letters_count_as_remaining() {
        let leave = |changes: Value| Previews(vec![preview(&json!({})), preview(&changes)]).leave_something();
        assert!(!leave(json!({ "included": 2, "discarded": 1, "already_settled": 3 })));
        for left in [json!({ "more": true }), json!({ "blocked": 1 }), json!({ "unknown_subscribers": { "bill": 1 } })]
        {
            assert!(leave(left.clone()), "{left}");
        }
    }

    #[test]
    fn a_preview_explains_included_and_excluded_dead_letters() {
        let changes = json!({ "included": 2, "already_settled": 1, "unknown_subscribers": { "bill": 4 } });
        let preview = preview(&changes);
        let expected = "\
payments: 9 to redrive
  2 of them included as earlier or later deliveries of the same keys
  1 settled already
  4 of `bill`, which no running build has";
        assert_eq!(preview.to_string(), expected);
        assert_eq!(preview.refused(), 4);
    }
}
