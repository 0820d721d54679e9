//! `POST /signups`.

use mesh::prelude::*;

use crate::events::SignupReceived;

#[derive(Clone, serde::Deserialize)]
pub(crate) struct NewSignup {
    domain: String,
    mailboxes: u8,
    gigabytes: u8,
}

#[operation("receive-signup", publishes![SignupReceived], only_publishes = true)]
pub(crate) async fn receive_signup(tx: &mut Tx, body: NewSignup) -> Result<Reply, Problem> {
    let NewSignup { domain, mailboxes, gigabytes } = body;
    if domain.trim().is_empty() {
        return Err(Problem::bad_request("a signup needs a domain"));
    }
    let signup = SignupReceived { signup_id: tx.derive_id("signup"), domain, mailboxes, gigabytes };
    tx.publish(&signup)?;
    Ok(Reply::accepted(&signup))
}
