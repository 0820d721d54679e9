//! What the one provider outside the shop does wrong: the mail server.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What it does with every mail for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Mishap {
    /// It takes the mail, and says so slowly and in time.
    Slow,
    /// It takes the mail, and says so when nobody listens any more.
    LateAnswer,
    /// It takes the mail, and hangs up.
    HangUp,
    /// It stops answering before it has the text.
    Stall,
    /// It has the text, thinks about it, and refuses it for now.
    LateRefusal,
    /// It fails at once, at every try.
    Errors,
    /// It is killed.
    Death,
}

impl Mishap {
    pub(crate) const ALL: [Mishap; 7] = [
        Mishap::Slow,
        Mishap::LateAnswer,
        Mishap::HangUp,
        Mishap::Stall,
        Mishap::LateRefusal,
        Mishap::Errors,
        Mishap::Death,
    ];
}

impl fmt::Display for Mishap {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Mishap::Slow => "is slow",
            Mishap::LateAnswer => "takes mails and answers too late",
            Mishap::HangUp => "takes mails and hangs up",
            Mishap::Stall => "stalls before the text",
            Mishap::LateRefusal => "refuses late",
            Mishap::Errors => "fails at every try",
            Mishap::Death => "is killed",
        })
    }
}
