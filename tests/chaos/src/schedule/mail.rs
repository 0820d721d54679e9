//! The failures of the mail server, the shop's only external provider.

use std::fmt;

use serde::{Deserialize, Serialize};

/// How the mail server treats every mail while the fault lasts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SmtpFailure {
    /// It accepts the mail, and replies slowly but in time.
    Slow,
    /// It accepts the mail, and replies after the sender has timed out.
    LateAnswer,
    /// It accepts the mail, and closes the connection without a reply.
    HangUp,
    /// It stops responding before it has received the body.
    Stall,
    /// It receives the body, waits, and replies with a temporary error.
    LateRefusal,
    /// It replies to every attempt with an immediate error.
    Errors,
    /// It is killed.
    Death,
}

impl SmtpFailure {
    pub(crate) const ALL: [SmtpFailure; 7] = [
        SmtpFailure::Slow,
        SmtpFailure::LateAnswer,
        SmtpFailure::HangUp,
        SmtpFailure::Stall,
        SmtpFailure::LateRefusal,
        SmtpFailure::Errors,
        SmtpFailure::Death,
    ];
}

impl fmt::Display for SmtpFailure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            SmtpFailure::Slow => "is slow",
            SmtpFailure::LateAnswer => "takes mails and answers too late",
            SmtpFailure::HangUp => "takes mails and hangs up",
            SmtpFailure::Stall => "stalls before the text",
            SmtpFailure::LateRefusal => "refuses late",
            SmtpFailure::Errors => "fails at every try",
            SmtpFailure::Death => "is killed",
        })
    }
}
