//! Mails, and how they leave: to a mail server, or into files.

mod server;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::Context;
use lettre::Address;
use lettre::message::header::ContentType;
use lettre::message::{Mailbox, Message};
use mesh::Failure;
use uuid::Uuid;

use crate::domain::{Notice, body, subject};
use crate::settings::{Settings, SettingsError, Transport};
use server::{End, Server, Unsent};

/// Between the end of a conversation that takes too long and that of its handler.
const MARGIN: Duration = Duration::from_secs(10);
/// How long a file may take.
const FILING: Duration = Duration::from_secs(20);

/// Sends mails.
#[derive(Debug)]
pub struct Post {
    transport: Outgoing,
    from: Mailbox,
    customer_domain: String,
    /// The facts whose mails the server had whole when it broke off. One stays here when its mail is given up: there is a
    /// dead letter of it, which is larger.
    unanswered: Mutex<HashSet<Uuid>>,
    /// The held-back mails that are out, by order, until all of that order are. The bucket may not have taken the note of one.
    released: Mutex<HashMap<Uuid, HashSet<Uuid>>>,
}

#[derive(Debug)]
enum Outgoing {
    Smtp(Server),
    Files(PathBuf),
}

impl Post {
    /// From settings.
    ///
    /// # Errors
    /// When an address or the URL of the mail server cannot be used.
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

    /// How long sending one mail may take.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        let sending = match &self.transport {
            Outgoing::Smtp(server) => server.conversation(),
            Outgoing::Files(_) => FILING,
        };
        sending + MARGIN
    }

    /// Sends the mail of a notice. Sent again, it is the same mail with the same id.
    ///
    /// # Errors
    /// [`Failure::Reject`] when the server refuses it for good, [`Failure::Retry`] when it refuses it for now, or breaks off
    /// once more after it had all of it, [`Failure::Outage`] when it cannot be reached or lets nobody in.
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

    /// Forgets which mails of an order were [released](Self::release): none is left.
    pub fn all_released(&self, order_id: Uuid) {
        lock(&self.released).remove(&order_id);
    }

    /// Whether mails can leave.
    ///
    /// # Errors
    /// Why they cannot.
    pub async fn probe(&self) -> anyhow::Result<()> {
        match &self.transport {
            Outgoing::Smtp(server) => server.probe().await,
            Outgoing::Files(directory) => tokio::fs::metadata(directory)
                .await
                .map(drop)
                .with_context(|| format!("look at {}", directory.display())),
        }
    }

    /// What the end of a conversation is to the delivery of the fact.
    fn conclude(&self, event_id: Uuid, sent: Result<(), Unsent>) -> Result<(), Failure> {
        let mut unanswered = lock(&self.unanswered);
        let Err(Unsent { end, error }) = sent else {
            unanswered.remove(&event_id);
            return Ok(());
        };
        let is_repeated = end == End::Unanswered && !unanswered.insert(event_id);
        let context = match end {
            End::Unanswered => "the mail server did not say whether it has taken the mail",
            End::Away | End::Refused(_) => "the mail was not sent",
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

/// One file for each fact, whole or not there.
async fn write(directory: &Path, event_id: Uuid, mail: &[u8]) -> anyhow::Result<()> {
    let (path, partial) = (directory.join(format!("{event_id}.eml")), directory.join(format!(".{event_id}.partial")));
    let doing = || format!("write {}", path.display());
    tokio::fs::create_dir_all(directory).await.with_context(doing)?;
    tokio::fs::write(&partial, mail).await.with_context(doing)?;
    tokio::fs::rename(&partial, &path).await.with_context(doing)
}

/// What a conversation says about the mail that ended like this; `is_repeated` when it did so before.
fn failure(end: End, is_repeated: bool) -> fn(anyhow::Error) -> Failure {
    match end {
        // Closing (421), it cannot check logins just now (454), or it wants another login (530 to 538): no mail would do better.
        End::Away | End::Refused(421 | 454 | 530..=538) => Failure::Outage,
        End::Refused(500..) => Failure::Reject,
        End::Refused(_) => Failure::Retry,
        // The server went away, as servers do. One that breaks off each time may have delivered the mail each time: its
        // attempts are counted, so that they end.
        End::Unanswered if is_repeated => Failure::Retry,
        End::Unanswered => Failure::Outage,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_end_of_a_conversation_is_an_outage_an_attempt_or_a_refusal() {
        let cases = [
            (End::Away, false, "outage"),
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
