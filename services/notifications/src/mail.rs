//! Builds mails and delivers them to an SMTP server or to files.

mod server;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use lettre::Address;
use lettre::message::header::ContentType;
use lettre::message::{Mailbox, Message};
use sagamesh::Failure;
use uuid::Uuid;

use crate::domain::{Notice, body, subject};
use crate::settings::{Settings, SettingsError, Transport};
use server::{End, Server, Unsent};

/// The time that a handler gets beyond the sending timeout, so that sending times out first.
const MARGIN: Duration = Duration::from_secs(10);
/// The time allowed for writing a mail to a file.
const FILE_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends mails.
#[derive(Debug)]
pub struct Post {
    transport: Outgoing,
    from: Mailbox,
    customer_domain: String,
    /// The events whose mail was transmitted in full, but not answered by the server. An id stays here if its event is
    /// dead-lettered, which costs less space than the dead letter itself.
    unanswered: Mutex<HashSet<Uuid>>,
    /// The held-back mails already sent, per order, until all of that order's are. The bucket write that records a send can fail.
    released: Mutex<HashMap<Uuid, HashSet<Uuid>>>,
}

#[derive(Debug)]
enum Outgoing {
    Smtp(Server),
    Files(PathBuf),
}

impl Post {
    /// Creates the sender from the settings.
    ///
    /// # Errors
    /// When an address or the mail server's URL is invalid.
    pub fn new(settings: Settings) -> Result<Self, SettingsError> {
        let from: Mailbox = settings.from.parse().map_err(SettingsError::from_address)?;
        address(Uuid::nil(), &settings.customer_domain).map_err(SettingsError::customer_domain)?;
        let transport = match settings.transport {
            Transport::Smtp(url) => {
                let server = Server::new(&url, settings.smtp_timeout, settings.smtp_data_timeout);
                Outgoing::Smtp(server.map_err(SettingsError::smtp_url)?)
            }
            Transport::Files(directory) => Outgoing::Files(directory),
        };
        let (unanswered, released) = Default::default();
        Ok(Self { transport, from, customer_domain: settings.customer_domain, unanswered, released })
    }

    /// The timeout for a handler that sends one mail.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        let sending = match &self.transport {
            Outgoing::Smtp(server) => server.session_timeout(),
            Outgoing::Files(_) => FILE_TIMEOUT,
        };
        sending + MARGIN
    }

    /// Sends the mail for a notice. A resend produces the same mail with the same `Message-ID`.
    ///
    /// # Errors
    /// [`Failure::Reject`] for a permanent refusal. [`Failure::Retry`] for a temporary one, or when the server repeatedly fails
    /// to answer after receiving the whole mail. [`Failure::Outage`] when it is unreachable or refuses the session.
    pub async fn send(&self, customer_id: Uuid, notice: &Notice) -> Result<(), Failure> {
        let message = self.message(customer_id, notice).map_err(Failure::Reject)?;
        match &self.transport {
            Outgoing::Smtp(server) => self.conclude(notice.event_id, server.send(&message).await),
            Outgoing::Files(directory) => {
                write(directory, notice.event_id, &message.formatted()).await.map_err(Failure::Outage)
            }
        }
    }

    /// Sends a mail that was held back, unless this process has sent it since [`all_released`](Self::all_released).
    ///
    /// # Errors
    /// Those of [`send`](Self::send).
    pub async fn release(&self, customer_id: Uuid, notice: &Notice) -> Result<(), Failure> {
        let is_out = lock(&self.released).get(&notice.order_id).is_some_and(|out| out.contains(&notice.event_id));
        if !is_out {
            self.send(customer_id, notice).await?;
            lock(&self.released).entry(notice.order_id).or_default().insert(notice.event_id);
        }
        Ok(())
    }

    /// Forgets which mails of an order were [released](Self::release). Call it once all have been sent.
    pub fn all_released(&self, order_id: Uuid) {
        lock(&self.released).remove(&order_id);
    }

    /// Checks that the mail server or the directory is available.
    ///
    /// # Errors
    /// When it is not.
    pub async fn probe(&self) -> anyhow::Result<()> {
        match &self.transport {
            Outgoing::Smtp(server) => server.probe().await,
            Outgoing::Files(directory) => tokio::fs::metadata(directory)
                .await
                .map(drop)
                .with_context(|| format!("look at {}", directory.display())),
        }
    }

    /// Maps the result of an SMTP session to the handler's result.
    fn conclude(&self, event_id: Uuid, sent: Result<(), Unsent>) -> Result<(), Failure> {
        let mut unanswered = lock(&self.unanswered);
        let Err(Unsent { end, error }) = sent else {
            unanswered.remove(&event_id);
            return Ok(());
        };
        let is_repeated = end == End::Unanswered && !unanswered.insert(event_id);
        let context = match end {
            End::Unanswered => "the mail server did not confirm whether it accepted the mail",
            End::Unavailable | End::Refused(_) => "the mail was not sent",
        };
        Err(failure(end, is_repeated)(error.context(context)))
    }

    fn message(&self, customer_id: Uuid, notice: &Notice) -> anyhow::Result<Message> {
        let to = Mailbox::new(None, address(customer_id, &self.customer_domain)?);
        let message = Message::builder()
            .message_id(Some(format!("<{}@notifications.{}>", notice.event_id, self.from.email.domain())))
            .date(SystemTime::from(notice.at.as_offset()))
            .from(self.from.clone())
            .to(to)
            .subject(subject(notice))
            .header(ContentType::TEXT_PLAIN)
            .body(body(notice))?;
        Ok(message)
    }
}

fn lock<T>(memory: &Mutex<T>) -> MutexGuard<'_, T> {
    memory.lock().unwrap_or_else(PoisonError::into_inner)
}

fn address(customer_id: Uuid, domain: &str) -> Result<Address, lettre::address::AddressError> {
    Address::new(customer_id.to_string(), domain)
}

/// Writes one file per event, atomically.
async fn write(directory: &Path, event_id: Uuid, mail: &[u8]) -> anyhow::Result<()> {
    let path = directory.join(format!("{event_id}.eml"));
    let partial = directory.join(format!(".{event_id}.partial"));
    let doing = || format!("write {}", path.display());
    tokio::fs::create_dir_all(directory).await.with_context(doing)?;
    tokio::fs::write(&partial, mail).await.with_context(doing)?;
    tokio::fs::rename(&partial, &path).await.with_context(doing)
}

/// Classifies a failed SMTP session. `is_repeated` means that the same mail has gone unanswered before.
fn failure(end: End, is_repeated: bool) -> fn(anyhow::Error) -> Failure {
    match end {
        // Shutting down (421), authentication unavailable (454) or refused (530 to 538): every other mail would fail too.
        End::Unavailable | End::Refused(421 | 454 | 530..=538) => Failure::Outage,
        End::Refused(500..) => Failure::Reject,
        End::Refused(_) => Failure::Retry,
        // One dropped connection is an ordinary outage. A server that drops it every time may also have delivered the mail
        // every time, so repeats count as attempts, which bounds the duplicates.
        End::Unanswered if is_repeated => Failure::Retry,
        End::Unanswered => Failure::Outage,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_smtp_failure_is_an_outage_a_retry_or_a_rejection() {
        let cases = [
            (End::Unavailable, false, "outage"),
            (End::Refused(421), false, "outage"),
            (End::Refused(450), false, "attempt"),
            (End::Refused(451), false, "attempt"),
            (End::Refused(454), false, "outage"),
            (End::Refused(500), false, "refusal"),
            (End::Refused(530), false, "outage"),
            (End::Refused(538), false, "outage"),
            (End::Refused(550), false, "refusal"),
            (End::Refused(554), false, "refusal"),
            (End::Unanswered, false, "outage"),
            (End::Unanswered, true, "attempt"),
        ];
        for (end, is_repeated, expected) in cases {
            let failure = failure(end, is_repeated)(anyhow::anyhow!("it ended"));
            let is = match failure {
                Failure::Outage(_) => "outage",
                Failure::Retry(_) => "attempt",
                Failure::Reject(_) => "refusal",
                Failure::Conflict(_) => "conflict",
            };
            assert_eq!(is, expected, "{end:?}, repeated: {is_repeated}");
        }
    }
}
