//! Forges messages and stores them directly in the stream.

use anyhow::{Context, Result};
use async_nats::HeaderMap;
use async_nats::jetstream;
use futures_util::{StreamExt, TryStreamExt, stream};
use uuid::Uuid;

use super::Shop;
use crate::checker::{DeadLetter, Stored};

/// The dead-letter reasons of messages that identify no event, or whose type does not match their subject.
const NAMELESS: [&str; 3] = ["malformed_headers", "subject_mismatch", "unroutable"];

/// The number of copies that are published concurrently.
const COPIES_AT_ONCE: usize = 100;

/// A message in the format of an event, which a test can corrupt.
#[derive(Debug, Clone)]
pub struct Forged {
    subject: String,
    headers: Vec<(String, String)>,
    body: Vec<u8>,
}

impl Forged {
    /// A well-formed event about an order, with no cause.
    #[must_use]
    pub fn event(id: Uuid, domain: &str, event: &str, major: u16, order_id: Uuid, body: &str) -> Forged {
        let order = order_id.to_string();
        let kind = format!("{domain}.{event}.v{major}");
        let headers = [
            ("ce-specversion", "1.0".to_owned()),
            ("ce-id", id.to_string()),
            ("ce-source", format!("urn:mesh:{domain}")),
            ("ce-type", kind.clone()),
            ("ce-time", "2026-01-31T09:30:00.123Z".to_owned()),
            ("ce-subject", order.clone()),
            ("ce-datacontenttype", "application/json".to_owned()),
            ("content-type", "application/json".to_owned()),
            ("ce-dataschema", format!("urn:mesh:schema:{domain}.{event}:{major}:1")),
            ("ce-correlationid", order.clone()),
            ("ce-partitionkey", order.clone()),
            ("ce-emitter", format!("{domain}/forger@0.0.0")),
            ("mesh-hops", "0".to_owned()),
        ];
        Forged {
            subject: format!("evt.{kind}.{}", bucket(&order)),
            headers: headers.map(|(name, value)| (name.to_owned(), value)).into(),
            body: body.as_bytes().to_vec(),
        }
    }

    /// A message with exactly this subject, headers and body.
    #[must_use]
    pub fn raw(subject: String, headers: Vec<(String, String)>, body: Vec<u8>) -> Forged {
        Forged { subject, headers, body }
    }

    /// A duplicate of a stored message, without its `Nats-` headers.
    #[must_use]
    pub fn again(stored: &Stored) -> Forged {
        let own = |(name, _): &&(String, String)| !name.to_ascii_lowercase().starts_with("nats-");
        Forged {
            subject: stored.subject.clone(),
            headers: stored.headers.iter().filter(own).cloned().collect(),
            body: stored.body.clone(),
        }
    }

    /// Removes a header.
    #[must_use]
    pub fn without(mut self, name: &str) -> Forged {
        self.headers.retain(|(given, _)| given != name);
        self
    }

    /// Sets a header, replacing any previous value.
    #[must_use]
    pub fn header(self, name: &str, value: &str) -> Forged {
        let mut forged = self.without(name);
        forged.headers.push((name.to_owned(), value.to_owned()));
        forged
    }

    fn header_map(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            headers.append(name.as_str(), value.as_str());
        }
        headers
    }

    /// Replaces the body.
    #[must_use]
    pub fn body(mut self, body: impl Into<Vec<u8>>) -> Forged {
        self.body = body.into();
        self
    }
}

/// FNV-1a of the key, modulo 64: the last token of a subject.
#[must_use]
pub fn bucket(key: &str) -> u32 {
    key.bytes().fold(0x811c_9dc5, |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)) % 64
}

impl Shop {
    /// Stores a message in the stream as the admin user, and returns its stream sequence.
    ///
    /// # Errors
    /// When the server does not store it.
    pub async fn store(&self, forged: &Forged, message_id: &str) -> Result<u64> {
        let mut headers = forged.header_map();
        headers.insert("Nats-Msg-Id", message_id);
        let jetstream = jetstream::new(self.nats().admin().await?);
        let stored = jetstream
            .publish_with_headers(forged.subject.clone(), headers, forged.body.clone().into())
            .await?
            .await
            .context("store a forged message")?;
        Ok(stored.sequence)
    }

    /// Stores `copies` copies of a message as fast as the server accepts them. They have no message id, so they are not
    /// deduplicated.
    ///
    /// # Errors
    /// When the server does not store one of them.
    pub async fn store_copies(&self, forged: &Forged, copies: usize) -> Result<()> {
        let jetstream = jetstream::new(self.nats().admin().await?);
        let copy = async |_| {
            let subject = forged.subject.clone();
            let headers = forged.header_map();
            let published = jetstream.publish_with_headers(subject, headers, forged.body.clone().into()).await?;
            published.await.map(drop).context("store a copy")
        };
        stream::iter(0..copies).map(copy).buffer_unordered(COPIES_AT_ONCE).try_collect::<()>().await
    }

    /// Stores a message that no service committed, and records the dead letters that it must cause: service, subscriber, reason.
    ///
    /// # Errors
    /// When the server does not store it.
    pub async fn poison(&self, forged: &Forged, letters: &[(&str, &str, &str)]) -> Result<()> {
        let sequence = self.store(forged, &self.next_key()).await?;
        let mut expected = self.expected();
        expected.forged.insert(sequence);
        if letters.iter().any(|(_, _, reason)| NAMELESS.contains(reason)) {
            expected.nameless.insert(sequence);
        }
        let letter = |(service, subscriber, reason): &(&str, &str, &str)| DeadLetter {
            service: (*service).to_owned(),
            subscriber: (*subscriber).to_owned(),
            reason: (*reason).to_owned(),
        };
        expected.dead_letters.extend(letters.iter().map(letter));
        Ok(())
    }
}
