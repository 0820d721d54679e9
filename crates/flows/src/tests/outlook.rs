//! Tests what the preview of an act says about blocked keys.

use std::future::ready;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use protocol::act::{Action, Preview};
use serde_json::Value;

use super::desk::{kinds, roles};
use super::*;
use crate::{Outlook, Outlooks};

/// The outlook of a withdrawal, where the services give these replies.
fn withdrawal(replies: &Value) -> Outlook {
    let kinds = kinds(&[], &roles());
    let outlooks = Outlooks::new(&kinds);
    let action = Action::Publish { event: "shop.withdrawn".to_owned(), key: "o".to_owned(), body: "{}".to_owned() };
    let preview = Preview::default();
    let ask = |service: String, _| ready(serde_json::from_value(replies[service].clone()).ok());
    let polled = pin!(outlooks.of(&action, &preview, &[], ask)).poll(&mut Context::from_waker(Waker::noop()));
    let Poll::Ready(outlook) = polled else { panic!("every reply is ready") };
    outlook
}

#[test]
fn only_the_subscribers_of_the_event_itself_are_sure_to_wait() {
    let paused = |names: &[&str]| json!({ "behind": {}, "paused": names });
    let free = json!({ "shop": paused(&[]), "seats": paused(&[]), "bank": paused(&[]) });
    assert_eq!(withdrawal(&free), Outlook::default());

    let outlook = withdrawal(&json!({ "shop": paused(&["cancel"]), "seats": paused(&["free"]) }));
    assert_eq!(outlook.waits, ["its effect in shop will wait until cancel is resumed"]);
    let remarks = [
        "what follows from it may wait in seats until free is resumed",
        "it may wait in bank, which has not said whether the key is blocked",
    ];
    assert_eq!(outlook.remarks, remarks);
}
