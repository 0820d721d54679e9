//! `Idempotency-Key`: a repeated request gets the stored response, and the work is done once.
//!
//! The transaction that does the work takes an advisory lock on the key, and stores a row with its reply. A concurrent repeat
//! therefore sees the lock, a later one sees the row, and one after a failure sees neither.
//!
//! A key belongs to a scope: the request's context, and its user if the application names one. Within a scope, a repeat must have
//! the same path, body and credentials. A row of an older build has no scope, and holds for all. That build in turn finds a row of
//! any scope and locks a key for all of them, so no request has two effects during an upgrade.
//!
//! A request's first event carries a digest of its key. If the database loses the request, recovery stores a row under that
//! digest.

use std::collections::HashSet;

use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use capture::secrets::Secrets;
use envelope::FlowContext;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::problem::ProblemType;
use super::reply::Rendered;
use super::secrets::{self, Redacted};
use super::{Problem, credentials};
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
    /// The digest of the key and of its caller.
    pub(super) scope: String,
    /// The SHA-256 of everything that identifies the request, without its secrets, which could be guessed from it.
    fingerprint: [u8; 32],
    /// The same with its secrets, as an older build has stored it.
    unscoped_fingerprint: [u8; 32],
    /// See [`credentials::digest`].
    credentials: String,
}

/// The sender of a request.
pub(super) struct Caller<'a> {
    pub(super) parts: &'a Parts,
    pub(super) context: &'a FlowContext,
    pub(super) user: Option<&'a str>,
}

/// The columns that identify a row of `mesh.idempotency`, and the request that may read it.
struct Stored<'a> {
    operation: &'a str,
    key: &'a str,
    scope: &'a str,
    fingerprint: &'a [u8],
    credentials: &'a str,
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
    /// Takes the request's path parameters and canonical body, and what is left of them if it has secrets.
    pub(super) fn new(
        operation: &'static str,
        key: Key,
        Caller { parts, context, user }: &Caller<'_>,
        (path, body): (&[(String, String)], &str),
        redacted: Option<&Redacted>,
    ) -> Self {
        let method = parts.method.as_str();
        let unscoped_fingerprint = fingerprint(method, operation, path, body, context);
        let fingerprint = redacted.map_or(unscoped_fingerprint, |Redacted { input, .. }| {
            fingerprint(method, operation, &input.path, &String::from_utf8_lossy(&input.body), context)
        });
        let lock = lock(operation, &key);
        let caller = serde_json::json!([context.iter().collect::<Vec<_>>(), user]).to_string();
        let headers = user.is_none().then_some(&parts.headers);
        let credentials = credentials::digest(&lock, headers, redacted.map_or(&[][..], |it| &it.secrets[..]));
        Self { operation, key, scope: scope(&lock, &caller), fingerprint, unscoped_fingerprint, credentials }
    }

    fn lock(&self) -> String {
        lock(self.operation, &self.key)
    }

    /// Returns `<key>.<request>.<scope>.<credentials>`. Every service can read the stream, so each part is a digest that is salted
    /// with the key.
    pub(super) fn digest(&self) -> String {
        format!("{}.{}.{}.{}", self.hashed(&[]), self.hashed(&self.fingerprint), self.scope, self.credentials)
    }

    fn hashed(&self, with: &[u8]) -> String {
        hashed(&self.lock(), with)
    }

    /// Whether a row that was stored for this key, in this scope or in none, is that of this request.
    fn is_same_request(&self, scope: &str, fingerprint: &[u8], credentials: Option<&str>) -> bool {
        let matches = |own: &[u8; 32]| fingerprint == own || fingerprint == self.hashed(own).as_bytes();
        if scope.is_empty() {
            return matches(&self.unscoped_fingerprint);
        }
        matches(&self.fingerprint) && credentials == Some(self.credentials.as_str())
    }
}

/// The name of the advisory lock that all callers of a key share.
fn lock(operation: &str, key: &Key) -> String {
    format!("mesh/http\u{1f}{operation}\u{1f}{}", key.0)
}

fn scope(lock: &str, caller: &str) -> String {
    hashed(lock, format!("\u{1f}{caller}").as_bytes())
}

fn hashed(lock: &str, with: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(&Sha256::new().chain_update(lock).chain_update(with).finalize()[..16])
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

/// Hashes everything that identifies a request: method, operation, path parameters, the canonical body and the context.
/// JSON formatting does not count.
fn fingerprint(
    method: &str,
    operation: &str,
    path: &[(String, String)],
    canonical_body: &str,
    context: &FlowContext,
) -> [u8; 32] {
    let parameters = path.iter().flat_map(|(name, value)| [name.as_str(), value.as_str()]);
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
    let held = sqlx::query_scalar!(
        r#"select pg_try_advisory_xact_lock_shared(hashtextextended($1, 0))
                  and pg_try_advisory_xact_lock(hashtextextended($2, 0)) as "held!""#,
        lock,
        claim.scope,
    );
    if !held.fetch_one(&mut **tx).await? {
        return Ok(KeyState::Running);
    }
    // A separate statement, so that its snapshot is taken after the lock and includes the last holder's commit.
    let stored = sqlx::query!(
        "select scope, fingerprint, credentials, status, headers, body from mesh.idempotency
         where operation = $1 and key in ($2, $3) and scope in ($4, '')",
        claim.operation,
        claim.key.0,
        restored(&claim.hashed(&[])),
        claim.scope,
    )
    .fetch_optional(&mut **tx)
    .await?;
    let Some(row) = stored else {
        confirm_new(tx, claim).await?;
        return Ok(KeyState::New);
    };
    if !claim.is_same_request(&row.scope, &row.fingerprint, row.credentials.as_deref()) {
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

/// Above `read committed`, the snapshot is older than the lock. This gives a serialization failure if it hides the stored key.
async fn confirm_new(tx: &mut Tx, claim: &Claim) -> sqlx::Result<()> {
    if tx.is_known_as_read_committed() {
        return Ok(());
    }
    let confirm = sqlx::query!(
        "select from mesh.confirm_new_key($1, $2, $3) where mesh.has_one_snapshot()",
        claim.operation,
        claim.key.0,
        claim.scope
    );
    confirm.execute(&mut **tx).await.map(drop)
}

/// Stores the reply for later requests with this key.
pub(super) async fn store(tx: &mut Tx, claim: &Claim, root_id: Uuid, reply: &Rendered) -> Result<(), Problem> {
    let Claim { operation, key, scope, fingerprint, credentials, .. } = claim;
    Ok(insert(tx, &Stored { operation, key: &key.0, scope, fingerprint, credentials }, root_id, reply).await?)
}

/// Restores the key of a request that the database has lost, from the digest on its first event.
pub(crate) async fn restore(tx: &mut Tx, operation: &str, root_id: Uuid, digest: &str) -> sqlx::Result<()> {
    let (key, request, scope, credentials) = match digest.split('.').collect::<Vec<_>>()[..] {
        _ if digest.len() > KEY_LEN_MAX => return Ok(()),
        [key, request, scope, credentials] => (restored(key), request, scope, credentials),
        // An older build has published it.
        [key, request] => (restored(key), request, "", ""),
        _ => return Ok(()),
    };
    let lost = "the request was done, and its reply was lost with a rollback of the database";
    let reply = match tx.repeat.reply.take() {
        Some(reply) => secrets::without_secret(&reply, &Secrets::default()),
        None => Rendered::of_problem(&Problem::conflict(lost)),
    };
    // A key may be used again once it has expired.
    sqlx::query!(
        "delete from mesh.idempotency where operation = $1 and key = $2 and scope in ($3, '')",
        operation,
        key,
        scope
    )
    .execute(&mut **tx)
    .await?;
    let stored = Stored { operation, key: &key, scope, fingerprint: request.as_bytes(), credentials };
    insert(tx, &stored, root_id, &reply).await
}

async fn insert(tx: &mut Tx, stored: &Stored<'_>, root_id: Uuid, reply: &Rendered) -> sqlx::Result<()> {
    let status = i16::try_from(reply.status).map_err(|error| sqlx::Error::Encode(error.into()))?;
    let headers = serde_json::to_string(&reply.headers).map_err(|error| sqlx::Error::Encode(error.into()))?;
    // The request's record shares the reply's round trip.
    let (event_id, request) = tx.repeat.records.pop().unzip();
    sqlx::query!(
        "with recorded as (
             insert into mesh.request (event_id, request) select $8, $9 where $8::uuid is not null on conflict do nothing
         )
         insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, scope, credentials)
         values ($1, $2, $3, $4, $5, $6, $7, $10, $11)",
        stored.operation,
        stored.key,
        stored.fingerprint,
        root_id,
        status,
        headers,
        &reply.body[..],
        event_id,
        request,
        stored.scope,
        stored.credentials,
    )
    .execute(&mut **tx)
    .await?;
    Ok(())
}

/// Takes many keys as [`claim`] does, and returns the scopes of those that are neither held by another transaction nor used.
pub(super) async fn claim_new(tx: &mut Tx, operation: &str, claims: &[&Claim]) -> sqlx::Result<HashSet<String>> {
    if claims.is_empty() {
        return Ok(HashSet::new());
    }
    let (scopes, locks): (Vec<&str>, Vec<String>) = claims.iter().map(|claim| (&*claim.scope, claim.lock())).unzip();
    let held = sqlx::query_scalar!(
        r#"
        select scope as "scope!" from unnest($1::text[], $2::text[]) as c (scope, name)
        where pg_try_advisory_xact_lock_shared(hashtextextended(name, 0)) and pg_try_advisory_xact_lock(hashtextextended(scope, 0))
        "#,
        &scopes as &[&str],
        &locks,
    );
    let held: HashSet<String> = held.fetch_all(&mut **tx).await?.into_iter().collect();
    let held = claims.iter().filter(|claim| held.contains(&claim.scope));
    let scopes: Vec<&str> = held.clone().map(|claim| &*claim.scope).collect();
    let (keys, digests): (Vec<&str>, Vec<String>) =
        held.map(|claim| (&*claim.key.0, restored(&claim.hashed(&[])))).unzip();
    // A look-up for each key: a join could scan a table that has grown since it was last analysed. Keys have no statistics, so
    // without the limits the estimated cost would grow with the table, until each run is JIT-compiled.
    let unused = sqlx::query_scalar!(
        r#"
        select c.scope as "scope!" from unnest($2::text[], $3::text[], $4::text[]) as c (key, restored, scope)
        where (select status from mesh.idempotency i
               where operation = $1 and key = c.key and i.scope in (c.scope, '') limit 1) is null
          and (select status from mesh.idempotency i
               where operation = $1 and key = c.restored and i.scope in (c.scope, '') limit 1) is null
        "#,
        operation,
        &keys as &[&str],
        &digests,
        &scopes as &[&str],
    );
    Ok(unused.fetch_all(&mut **tx).await?.into_iter().collect())
}

/// Stores many replies, each with its key and its root id.
pub(super) async fn store_all(tx: &mut Tx, operation: &str, done: &[(&Claim, Uuid, Rendered)]) -> Result<(), Problem> {
    if done.is_empty() {
        return Ok(());
    }
    let mut keys = Vec::new();
    let mut fingerprints = Vec::new();
    let mut root_ids = Vec::new();
    let mut statuses = Vec::new();
    let mut headers = Vec::new();
    let mut bodies = Vec::new();
    for (claim, root_id, reply) in done {
        keys.push(claim.key.0.as_str());
        fingerprints.push(&claim.fingerprint[..]);
        root_ids.push(*root_id);
        statuses.push(i16::try_from(reply.status).map_err(Problem::internal)?);
        headers.push(serde_json::to_string(&reply.headers).map_err(Problem::internal)?);
        bodies.push(&reply.body[..]);
    }
    let scopes: Vec<&str> = done.iter().map(|(claim, ..)| claim.scope.as_str()).collect();
    let credentials: Vec<&str> = done.iter().map(|(claim, ..)| claim.credentials.as_str()).collect();
    sqlx::query!(
        "insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, scope, credentials)
         select $1, *
         from unnest($2::text[], $3::bytea[], $4::uuid[], $5::smallint[], $6::text[], $7::bytea[], $8::text[], $9::text[])",
        operation,
        &keys as &[&str],
        &fingerprints as &[&[u8]],
        &root_ids,
        &statuses,
        &headers,
        &bodies as &[&[u8]],
        &scopes as &[&str],
        &credentials as &[&str],
    )
    .execute(&mut **tx)
    .await?;
    Ok(())
}

/// 409: the first request with this key has not ended.
pub(super) fn in_progress() -> Problem {
    Problem::new(
        StatusCode::CONFLICT,
        ProblemType::RequestInProgress,
        "a request with this Idempotency-Key is still running; its reply can be had by repeating it",
    )
    .retry_after(std::time::Duration::from_secs(1))
}

/// 422: the key belongs to another request.
pub(super) fn reused() -> Problem {
    let detail = "was used for a request with another path, body or credentials";
    Problem::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        ProblemType::IdempotencyKeyReused,
        format!("this Idempotency-Key {detail}"),
    )
    .with_field("Idempotency-Key", detail)
}

#[cfg(test)]
mod tests;
