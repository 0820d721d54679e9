//! Decides what to do with each event. Pure logic, defined for every combination of state and event.

use std::fmt;

use envelope::Timestamp;
use events::{CancelReason, Money};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

mod wording;

pub use wording::{body, subject};

/// An event that the customer should be mailed about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// The event's id. Each event gets one mail, whose `Message-ID` contains this id.
    pub event_id: Uuid,
    /// The order that the event is about.
    pub order_id: Uuid,
    /// The time of the event, used as the mail's date.
    pub at: Timestamp,
    /// The content of the notice.
    pub news: News,
}

/// The outcome that a mail reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum News {
    /// The order is paid and its stock is reserved.
    Confirmed,
    /// The order will not be delivered.
    Cancelled {
        /// The reason for the cancellation.
        reason: CancelReason,
    },
    /// The customer was refunded.
    Refunded {
        /// The amount refunded.
        amount: Money,
    },
}

/// The stored state of one order: its customer and its unsent mails.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recipient {
    /// The customer, once `OrderCreated` has arrived.
    pub customer_id: Option<Uuid>,
    /// The notices that are held back until the customer is known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<Notice>,
}

/// A consumed event, as the input of [`on`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Heard {
    /// `OrderCreated`, with the customer.
    Created(Uuid),
    /// Any other event, which needs a mail.
    Notice(Notice),
}

/// The action to take for an input.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Store this state.
    Remember(Recipient),
    /// Store this state, then send the mails that were held back.
    SendHeld(Recipient),
    /// Send a mail to this customer.
    Send(Uuid, Notice),
    /// Store this state, which holds the mail back until `OrderCreated` arrives.
    Hold(Recipient),
    /// Change nothing.
    Keep,
}

/// Decides how to handle an event. The events of an order may arrive in any order, and any number of times.
#[must_use]
pub fn on(known: Recipient, input: Heard) -> Decision {
    match (known.customer_id, input) {
        (None, Heard::Created(customer)) if known.held.is_empty() => {
            Decision::Remember(Recipient { customer_id: Some(customer), held: Vec::new() })
        }
        (None, Heard::Created(customer)) => {
            Decision::SendHeld(Recipient { customer_id: Some(customer), held: known.held })
        }
        // An earlier attempt started sending the held-back mails and did not finish.
        (Some(_), Heard::Created(_)) if !known.held.is_empty() => Decision::SendHeld(known),
        (Some(_), Heard::Created(_)) => Decision::Keep,
        (Some(customer), Heard::Notice(notice)) => Decision::Send(customer, notice),
        (None, Heard::Notice(notice)) => {
            let mut held = known.held;
            if held.iter().all(|waiting| waiting.event_id != notice.event_id) {
                held.push(notice);
            }
            Decision::Hold(Recipient { customer_id: None, held })
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Remember(_) => "remember",
            Self::SendHeld(_) => "remember, mail what is held back",
            Self::Send(..) => "mail",
            Self::Hold(_) => "hold back",
            Self::Keep => "keep: already_known",
        })
    }
}

#[cfg(test)]
mod tests;
