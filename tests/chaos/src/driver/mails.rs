//! Injects faults into the mail server and the notifications service.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use sagamesh_testkit::smtp::Conduct;
use sagamesh_testkit::wait;

use super::run::{Run, hold};
use crate::schedule::SmtpFailure;

/// Within the shop's nine-second timeout for the reply to a mail.
const IN_TIME: Duration = Duration::from_secs(2);
/// Beyond that timeout, and beyond the timeout of every earlier SMTP step.
const TOO_LATE: Duration = Duration::from_secs(11);
/// How long it may take until there is a mail to send, with other shops on the same two cores.
const MAIL_WITHIN: Duration = Duration::from_secs(60);

/// The mail server's behaviour for a failure.
fn conduct(how: SmtpFailure) -> Conduct {
    match how {
        SmtpFailure::Slow => Conduct::AnswersAfter(IN_TIME),
        // Delay the reply, so that the server is killed with a mail in flight.
        SmtpFailure::LateAnswer | SmtpFailure::Death => Conduct::AnswersAfter(TOO_LATE),
        SmtpFailure::HangUp => Conduct::HangsUp,
        SmtpFailure::Stall => Conduct::Stalls(TOO_LATE),
        SmtpFailure::LateRefusal => Conduct::RefusesAfter(IN_TIME, "452 no room for it"),
        SmtpFailure::Errors => Conduct::RefusesAfter(Duration::ZERO, "451 local error"),
    }
}

impl Run<'_> {
    /// Makes the mail server misbehave for `millis`. In a targeted run, that time starts with the first affected mail.
    pub(super) async fn spoil_mail_server(&self, how: SmtpFailure, millis: u64) -> Result<()> {
        let _held = self.lock("mail server").await;
        let server = self.shop.mails()?.server();
        let before = server.mishandled();
        server.behave(Some(conduct(how)))?;
        if self.schedule.aimed {
            let met = || async { if server.mishandled() > before { Ok(()) } else { Err("none has come") } };
            wait::until("a mail", MAIL_WITHIN, met).await?;
        }
        if how == SmtpFailure::Death {
            // The server may have been about to acknowledge an earlier mail.
            self.mails_may_repeat();
            server.kill9().await;
        }
        hold(millis).await;
        server.behave(None)?;
        if how == SmtpFailure::Death {
            server.restart().await?;
        }
        Ok(())
    }

    pub(super) async fn kill_mailer(&self, replica: usize) -> Result<()> {
        let _held = self.lock(&format!("notifications#{replica}")).await;
        self.mails_may_repeat();
        self.shop.mails()?.replicas()[replica].kill9().await
    }

    /// Restarts the notifications processes, armed to die at the n-th hit of a fail-point.
    pub(super) async fn arm_mailers(&self, point: &str, hit: u32) -> Result<()> {
        let restarts = self.shop.mails()?.replicas().iter().enumerate().map(|(index, replica)| {
            self.mails_may_repeat();
            let restart = replica.restart_with([("MESH_FAILPOINT", format!("{point}={hit}:kill"))]);
            self.shop.servers().at_home("notifications", index, restart)
        });
        try_join_all(restarts).await.map(drop)
    }

    /// Allows one more repeat, because a mail may have been sent while its record is lost.
    pub(super) fn mails_may_repeat(&self) {
        self.shop.expected().mail_repeats += 1;
    }
}
