//! The preview of a redrive or a discard.

use std::fmt;

use ::control::operation::Action;
use ::control::{Reply, dead};
use serde::Serialize;

use crate::client::control::Received;

/// The preview of one service.
pub(super) type Preview = Received<Reply<dead::Preview>>;

impl Preview {
    /// What was asked for and cannot be done.
    fn refused(&self) -> usize {
        self.content.too_old + self.content.blocked + self.content.unknown_subscribers.values().sum::<usize>()
    }
}

impl Previews {
    /// The size of all sets together.
    pub(super) fn eligible(&self) -> u64 {
        self.0.iter().map(|preview| preview.content.eligible as u64).sum()
    }

    /// Whether some of what was asked for stays however well it goes: it cannot be done, or is more than one operation takes.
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
            (set.included, "of them before or behind those in their keys"),
            (set.discarded, "of them discarded before"),
            (set.already_settled, settled),
            (set.too_old, "too old: the inbox no longer has their records"),
            (set.blocked, "behind one of their key that cannot be redriven"),
        ] {
            if count > 0 {
                write!(f, "\n  {count} {what}")?;
            }
        }
        for (subscriber, count) in &set.unknown_subscribers {
            write!(f, "\n  {count} of `{subscriber}`, which no build that runs has")?;
        }
        if set.more {
            write!(f, "\n  there are more than one operation takes: repeat it afterwards")?;
        }
        Ok(())
    }
}

/// Several of them.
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
        for (member, value) in changes.as_object().unwrap() {
            preview[member] = value.clone();
        }
        serde_json::from_value(preview).unwrap()
    }

    #[test]
    fn whatever_stays_is_a_no() {
        let leave = |changes: Value| Previews(vec![preview(&json!({})), preview(&changes)]).leave_something();
        assert!(!leave(json!({ "included": 2, "discarded": 1, "already_settled": 3 })));
        for left in [
            json!({ "more": true }),
            json!({ "too_old": 1 }),
            json!({ "blocked": 1 }),
            json!({ "unknown_subscribers": { "bill": 1 } }),
        ] {
            assert!(leave(left.clone()), "{left}");
        }
    }

    #[test]
    fn a_preview_says_what_is_taken_and_what_is_not_and_why() {
        let changes =
            json!({ "included": 2, "already_settled": 1, "too_old": 1, "unknown_subscribers": { "bill": 4 } });
        let preview = preview(&changes);
        let expected = "\
payments: 9 to redrive
  2 of them before or behind those in their keys
  1 settled already
  1 too old: the inbox no longer has their records
  4 of `bill`, which no build that runs has";
        assert_eq!(preview.to_string(), expected);
        assert_eq!(preview.refused(), 5);
    }
}
