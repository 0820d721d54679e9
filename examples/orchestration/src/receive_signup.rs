//! `POST /signups`.

use mesh::prelude::*;

use crate::events::SignupReceived;

pub(crate) struct ReceiveSignup;

#[derive(Clone, serde::Deserialize)]
pub(crate) struct NewSignup {
    domain: String,
    mailboxes: u8,
    gigabytes: u8,
}

impl Operation for ReceiveSignup {
    const NAME: &'static str = "receive-signup";
    const PUBLISHES: Publishes = publishes![SignupReceived];
    const ONLY_PUBLISHES: bool = true;
    type Path = ();
    type Body = NewSignup;

    async fn execute(&self, tx: &mut Tx, _path: (), body: NewSignup) -> Result<Reply, Problem> {
        let NewSignup { domain, mailboxes, gigabytes } = body;
        if domain.trim().is_empty() {
            return Err(Problem::bad_request("a signup needs a domain"));
        }
        let signup = SignupReceived { signup_id: tx.derive_id("signup"), domain, mailboxes, gigabytes };
        tx.publish(&signup)?;
        Ok(Reply::accepted(&signup))
    }
}
