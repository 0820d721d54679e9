//! Faults of the mail server, and of the processes that write to it.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::try_join_all;
use testkit::smtp::Conduct;
use testkit::wait;

use super::run::{Run, hold};
use crate::schedule::Mishap;

/// Within the nine seconds that the shop waits for the answer to a mail.
const IN_TIME: Duration = Duration::from_secs(2);
/// Beyond them, and beyond what it waits for any step before.
const TOO_LATE: Duration = Duration::from_secs(11);
/// How long it may take until there is a mail to send, with other shops on the same two cores.
const MAIL_WITHIN: Duration = Duration::from_secs(60);

/// What the server is told to do.
fn conduct(how: Mishap) -> Conduct {
    match how {
        Mishap::Slow => Conduct::AnswersAfter(IN_TIME),
        // So that it dies with a mail in hand.
        Mishap::LateAnswer | Mishap::Death => Conduct::AnswersAfter(TOO_LATE),
        Mishap::HangUp => Conduct::HangsUp,
        Mishap::Stall => Conduct::Stalls(TOO_LATE),
        Mishap::LateRefusal => Conduct::RefusesAfter(IN_TIME, "452 no room for it"),
        Mishap::Errors => Conduct::RefusesAfter(Duration::ZERO, "451 local error"),
    }
}

impl Run<'_> {
    /// Has the mail server go wrong for a while; in a run that is there for it, from the first mail that meets it.
    pub(super) async fn spoil_mail_server(&self, how: Mishap, millis: u64) -> Result<()> {
        let lock = self.lock("mail server");
        let _held = lock.lock().await;
        let server = self.shop.mails()?.server();
        let before = server.mishandled();
        server.behave(Some(conduct(how)))?;
        if self.schedule.aimed {
            let met = || async { if server.mishandled() > before { Ok(()) } else { Err("none has come") } };
            wait::until("a mail", MAIL_WITHIN, met).await?;
        }
        if how == Mishap::Death {
            // It may have been about to answer an earlier one.
            self.mails_may_repeat();
            server.kill9().await;
        }
        hold(millis).await;
        server.behave(None)?;
        if how == Mishap::Death {
            server.restart().await?;
        }
        Ok(())
    }

    pub(super) async fn kill_mailer(&self, replica: usize) -> Result<()> {
        let lock = self.lock(&format!("notifications#{replica}"));
        let _held = lock.lock().await;
        self.mails_may_repeat();
        self.shop.mails()?.replicas()[replica].kill9().await
    }

    /// Starts the processes that write mails anew, to die at the n-th hit of a fail-point.
    pub(super) async fn arm_mailers(&self, point: &str, hit: u32) -> Result<()> {
        let restarts = self.shop.mails()?.replicas().iter().map(|replica| {
            self.mails_may_repeat();
            replica.restart_with([("MESH_FAILPOINT", format!("{point}={hit}:kill"))])
        });
        try_join_all(restarts).await.map(drop)
    }

    /// Notes that the record of a mail may be gone while the mail is not.
    pub(super) fn mails_may_repeat(&self) {
        self.shop.expected().mail_repeats += 1;
    }
}
