//! Runs the notifications service and its mail server.

use std::time::Duration;

use anyhow::{Result, anyhow};
use async_nats::jetstream;
use futures_util::TryStreamExt;
use sagamesh_testkit::Smtp;
use serde_json::Value;

use super::replica::Environment;
use super::{Replica, Shop};
use crate::checker::{CUSTOMER_DOMAIN, Mail, SHOP_DOMAIN};

/// The name of the service, which is also its first argument, its durable consumer and its NATS user.
pub(super) const SERVICE: &str = "notifications";

/// The timeout of one SMTP step. After a process is killed while sending, the delivery waits for nine such steps plus the
/// timeout for the reply to the mail.
const STEP_SECONDS: &str = "1";
/// How long the mail server may take to acknowledge a mail. With less, a slow machine sends a mail twice.
const ANSWER: Duration = Duration::from_secs(9);

/// The processes of the notifications service, and their mail server.
#[derive(Debug)]
pub struct Mails {
    // Dropped in this order.
    replicas: Vec<Replica>,
    smtp: Smtp,
}

impl Mails {
    pub(super) fn new(replicas: Vec<Replica>, smtp: Smtp) -> Mails {
        Mails { replicas, smtp }
    }

    /// The processes.
    #[must_use]
    pub fn replicas(&self) -> &[Replica] {
        &self.replicas
    }

    /// The mail server.
    #[must_use]
    pub fn server(&self) -> &Smtp {
        &self.smtp
    }

    /// Every mail that the mail server has accepted so far, in order.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn taken(&self) -> Result<Vec<Mail>> {
        let read = |mail: sagamesh_testkit::smtp::Mail| Mail {
            message_id: mail.header("Message-ID").unwrap_or_default().to_owned(),
            answered: mail.answered_after.is_some_and(|waited| waited < ANSWER),
            to: mail.to,
            content: mail.content,
        };
        Ok(self.smtp.mails()?.into_iter().map(read).collect())
    }

    /// Makes the mail server refuse every recipient with this reply. `None` makes it accept them again.
    ///
    /// # Errors
    /// When the mail server cannot be reconfigured.
    pub fn refuse(&self, words: Option<&str>) -> Result<()> {
        Ok(self.smtp.answer_recipients(words)?)
    }
}

impl Shop {
    /// The notifications service's dead letters that are parked or dead.
    ///
    /// # Errors
    /// When they cannot be read.
    pub async fn mail_letters(&self) -> Result<Vec<Value>> {
        let bucket = jetstream::new(self.nats().admin().await?).get_key_value("dead_notifications").await?;
        let keys: Vec<String> = bucket.keys().await?.try_collect().await?;
        let mut letters = Vec::new();
        for key in keys.iter().filter(|key| key.starts_with("parked.") || key.starts_with("dead.")) {
            let letter = bucket.get(key).await?.ok_or_else(|| anyhow!("{key} is gone"))?;
            letters.push(serde_json::from_slice(&letter)?);
        }
        Ok(letters)
    }
}

/// The mail settings of the service, as environment variables.
pub(super) fn environment(smtp: &Smtp) -> Environment {
    let variables = [
        ("NOTIFICATIONS_SMTP_URL", smtp.url()),
        ("NOTIFICATIONS_FROM", format!("The shop <shop@{SHOP_DOMAIN}>")),
        ("NOTIFICATIONS_CUSTOMER_DOMAIN", CUSTOMER_DOMAIN.to_owned()),
        ("NOTIFICATIONS_SMTP_TIMEOUT_SECONDS", STEP_SECONDS.to_owned()),
        ("NOTIFICATIONS_SMTP_DATA_TIMEOUT_SECONDS", ANSWER.as_secs().to_string()),
    ];
    variables.map(|(name, value)| (name.to_owned(), value)).into()
}
