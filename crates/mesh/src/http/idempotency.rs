//! `Idempotency-Key`: a repeated request gets the stored response, and the work is done once.
//!
//! The transaction that does the work takes an advisory lock on the key, and stores a row with its reply. A concurrent repeat
//! therefore sees the lock, a later one sees the row, and one after a failure sees neither.
//!
//! A request's first event carries a digest of its key. If the database loses the request, recovery stores a row under that
//! digest.

use std::collections::HashSet;

use axum::extract::RawPathParams;
use axum::http::{HeaderMap, StatusCode, header};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use envelope::FlowContext;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::Problem;
use super::problem::{Kind, MEDIA_TYPE};
use super::reply::Rendered;
use crate::Tx;

const HEADER: &str = "idempotency-key";

/// Longest key, in characters.
const KEY_LEN_MAX: usize = 255;

/// The key that a client chose.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key(String);

/// An idempotency key and the request that uses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) operation: &'static str,
    pub(super) key: Key,
    /// The SHA-256 of everything that identifies the request.
    pub(super) fingerprint: [u8; 32],
}

/// The result of claiming a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyState {
    /// The key is new, and locked until this transaction ends.
    New,
    /// The reply to the same request.
    Reply(Rendered),
    /// Another transaction holds the key.
    Running,
    /// The key was used for a different request.
    OtherRequest,
}

impl Claim {
    /// The name of its advisory lock.
    fn lock(&self) -> String {
        format!("mesh/http\u{1f}{}\u{1f}{}", self.operation, self.key.0)
    }

    /// Returns `<digest of the key>.<digest of key and request>`. Every service can read the stream, so this reveals neither
    /// the key nor anything from which a body could be guessed.
    pub(super) fn digest(&self) -> String {
        format!("{}.{}", self.hashed(&[]), self.hashed(&self.fingerprint))
    }

    fn hashed(&self, with: &[u8]) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(&Sha256::new().chain_update(self.lock()).chain_update(with).finalize()[..16])
    }
}

/// The key of a row that was restored from a digest. No client's key has a space.
fn restored(key_digest: &str) -> String {
    format!("restored {key_digest}")
}

impl KeyState {
    /// The label of the metric.
    pub(super) fn outcome(&self) -> &'static str {
        match self {
            Self::New => "fresh",
            Self::Reply(_) => "replayed",
            Self::Running => "in_progress",
            Self::OtherRequest => "mismatch",
        }
    }
}

impl Key {
    /// The key of a request: 1 to 255 visible ASCII characters, bare or as a quoted string.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<Option<Self>, Problem> {
        let mut values = headers.get_all(HEADER).iter();
        let Some(value) = values.next() else { return Ok(None) };
        let malformed = |detail: &str| {
            Problem::bad_request(format!("Idempotency-Key {detail}")).with_field("Idempotency-Key", detail)
        };
        if values.next().is_some() {
            return Err(malformed("was sent more than once"));
        }
        let text = value.to_str().ok().map(str::trim);
        let key = text.and_then(|text| if text.starts_with('"') { unquote(text) } else { Some(text.to_owned()) });
        let visible = |key: &String| key.bytes().all(|byte| byte.is_ascii_graphic());
        match key.filter(|key| (1..=KEY_LEN_MAX).contains(&key.len()) && visible(key)) {
            Some(key) => Ok(Some(Self(key))),
            None => Err(malformed("must be 1 to 255 visible ASCII characters")),
        }
    }
}

/// The content of a structured-field string: `\"` and `\\` are the only escapes.
fn unquote(text: &str) -> Option<String> {
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    let mut key = String::with_capacity(inner.len());
    let mut characters = inner.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => return None,
            '\\' => key.push(characters.next().filter(|escaped| matches!(escaped, '"' | '\\'))?),
            plain => key.push(plain),
        }
    }
    Some(key)
}

/// Hashes everything that identifies a request: method, operation, path parameters, the canonical body and the context, so
/// that one tenant never gets another's stored reply. Other headers and JSON formatting do not count.
pub(super) fn fingerprint(
    method: &str,
    operation: &str,
    path: &RawPathParams,
    canonical_body: &str,
    context: &FlowContext,
) -> [u8; 32] {
    let parameters = path.iter().flat_map(|(name, value)| [name, value]);
    let context = context.iter().flat_map(|(name, value)| [name, value]);
    let mut hash = Sha256::new();
    for part in [method, operation].into_iter().chain(parameters).chain([canonical_body]).chain(context) {
        // The length prefix makes the boundaries between parts unambiguous.
        hash.update(u64::try_from(part.len()).unwrap_or(u64::MAX).to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// Claims the key for this transaction, or reports how it is already used.
pub(super) async fn claim(tx: &mut Tx, claim: &Claim) -> sqlx::Result<KeyState> {
    let lock = claim.lock();
    let held = sqlx::query_scalar!(r#"select pg_try_advisory_xact_lock(hashtextextended($1, 0)) as "held!""#, lock)
        .fetch_one(&mut **tx)
        .await?;
    if !held {
        return Ok(KeyState::Running);
    }
    // A separate statement, so that its snapshot is taken after the lock and includes the last holder's commit.
    let stored = sqlx::query!(
        "select fingerprint, status, headers, body from mesh.idempotency where operation = $1 and key in ($2, $3)",
        claim.operation,
        claim.key.0,
        restored(&claim.hashed(&[])),
    )
    .fetch_optional(&mut **tx)
    .await?;
    let Some(row) = stored else { return Ok(KeyState::New) };
    if row.fingerprint != claim.fingerprint && row.fingerprint != claim.hashed(&claim.fingerprint).as_bytes() {
        return Ok(KeyState::OtherRequest);
    }
    let undecodable = |source: Box<dyn std::error::Error + Send + Sync>| sqlx::Error::ColumnDecode {
        index: format!("mesh.idempotency ({}, {})", claim.operation, claim.key.0),
        source,
    };
    Ok(KeyState::Reply(Rendered {
        status: u16::try_from(row.status).map_err(|error| undecodable(error.into()))?,
        headers: serde_json::from_str(&row.headers).map_err(|error| undecodable(error.into()))?,
        body: Bytes::from(row.body),
    }))
}

/// Stores the reply for later requests with this key.
pub(super) async fn store(tx: &mut Tx, claim: &Claim, root_id: Uuid, reply: &Rendered) -> Result<(), Problem> {
    Ok(insert(tx, (claim.operation, &claim.key.0), &claim.fingerprint, root_id, reply).await?)
}

/// Restores the key of a request that the database has lost, from the digest on its first event.
pub(crate) async fn restore(tx: &mut Tx, operation: &str, root_id: Uuid, digest: &str) -> sqlx::Result<()> {
    let Some((key, request)) = digest.split_once('.').filter(|_| digest.len() <= KEY_LEN_MAX) else { return Ok(()) };
    let key = restored(key);
    let reply = tx.repeat.reply.take().unwrap_or_else(|| {
        let problem = Problem::conflict("the request was done, and its reply was lost with a rollback of the database");
        let headers = vec![(header::CONTENT_TYPE.as_str().to_owned(), MEDIA_TYPE.to_owned())];
        let body = serde_json::to_vec(&problem.document()).unwrap_or_default().into();
        Rendered { status: problem.status().as_u16(), headers, body }
    });
    // A key may be used again once it has expired.
    sqlx::query!("delete from mesh.idempotency where operation = $1 and key = $2", operation, key)
        .execute(&mut **tx)
        .await?;
    insert(tx, (operation, &key), request.as_bytes(), root_id, &reply).await
}

async fn insert(
    tx: &mut Tx,
    (operation, key): (&str, &str),
    fingerprint: &[u8],
    root_id: Uuid,
    reply: &Rendered,
) -> sqlx::Result<()> {
    let status = i16::try_from(reply.status).map_err(|error| sqlx::Error::Encode(error.into()))?;
    let headers = serde_json::to_string(&reply.headers).map_err(|error| sqlx::Error::Encode(error.into()))?;
    // The request's record shares the reply's round trip.
    let (event_id, request) = tx.repeat.records.pop().unzip();
    sqlx::query!(
        "with recorded as (
             insert into mesh.request (event_id, request) select $8, $9 where $8::uuid is not null on conflict do nothing
         )
         insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
         values ($1, $2, $3, $4, $5, $6, $7)",
        operation,
        key,
        fingerprint,
        root_id,
        status,
        headers,
        &reply.body[..],
        event_id,
        request,
    )
    .execute(&mut **tx)
    .await?;
    Ok(())
}

/// Takes many keys as [`claim`] does, and returns those that are neither held by another transaction nor used.
pub(super) async fn claim_new(tx: &mut Tx, operation: &str, claims: &[&Claim]) -> sqlx::Result<HashSet<Key>> {
    if claims.is_empty() {
        return Ok(HashSet::new());
    }
    let (keys, locks): (Vec<&str>, Vec<String>) = claims.iter().map(|claim| (&*claim.key.0, claim.lock())).unzip();
    let held = sqlx::query_scalar!(
        r#"
        select key as "key!" from unnest($1::text[], $2::text[]) as c (key, name)
        where pg_try_advisory_xact_lock(hashtextextended(name, 0))
        "#,
        &keys as &[&str],
        &locks,
    );
    let held = held.fetch_all(&mut **tx).await?;
    let held: HashSet<String> = held.into_iter().collect();
    let held = claims.iter().filter(|claim| held.contains(&claim.key.0));
    let (held, digests): (Vec<&str>, Vec<String>) =
        held.map(|claim| (&*claim.key.0, restored(&claim.hashed(&[])))).unzip();
    // A look-up for each key: a join could scan a table that has grown since it was last analysed. Keys have no statistics, so
    // without the limits the estimated cost would grow with the table, until each run is JIT-compiled.
    let unused = sqlx::query_scalar!(
        r#"
        select c.key as "key!" from unnest($2::text[], $3::text[]) as c (key, restored)
        where (select status from mesh.idempotency where operation = $1 and key = c.key limit 1) is null
          and (select status from mesh.idempotency where operation = $1 and key = c.restored limit 1) is null
        "#,
        operation,
        &held as &[&str],
        &digests,
    );
    Ok(unused.fetch_all(&mut **tx).await?.into_iter().map(Key).collect())
}

/// Stores many replies, each with its key and its root id.
pub(super) async fn store_all(tx: &mut Tx, operation: &str, done: &[(&Claim, Uuid, &Rendered)]) -> Result<(), Problem> {
    if done.is_empty() {
        return Ok(());
    }
    let (mut keys, mut fingerprints, mut root_ids) = (Vec::new(), Vec::new(), Vec::new());
    let (mut statuses, mut headers, mut bodies) = (Vec::new(), Vec::new(), Vec::new());
    for &(claim, root_id, reply) in done {
        keys.push(claim.key.0.as_str());
        fingerprints.push(&claim.fingerprint[..]);
        root_ids.push(root_id);
        statuses.push(i16::try_from(reply.status).map_err(Problem::internal)?);
        headers.push(serde_json::to_string(&reply.headers).map_err(Problem::internal)?);
        bodies.push(&reply.body[..]);
    }
    sqlx::query!(
        "insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body)
         select $1, * from unnest($2::text[], $3::bytea[], $4::uuid[], $5::smallint[], $6::text[], $7::bytea[])",
        operation,
        &keys as &[&str],
        &fingerprints as &[&[u8]],
        &root_ids,
        &statuses,
        &headers,
        &bodies as &[&[u8]],
    )
    .execute(&mut **tx)
    .await?;
    Ok(())
}

/// 409: the first request with this key has not ended.
pub(super) fn in_progress() -> Problem {
    Problem::new(
        StatusCode::CONFLICT,
        Kind::RequestInProgress,
        "a request with this Idempotency-Key is still running; its reply can be had by repeating it",
    )
    .retry_after(std::time::Duration::from_secs(1))
}

/// 422: the key belongs to another request.
pub(super) fn reused() -> Problem {
    let detail = "was used for a request that differs in its path or body, or in its context";
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, Kind::IdempotencyKeyReused, format!("this Idempotency-Key {detail}"))
        .with_field("Idempotency-Key", detail)
}

#[cfg(test)]
mod tests;
