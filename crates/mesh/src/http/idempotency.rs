//! `Idempotency-Key`: a repeated request gets the stored response, and the work is done once.
//!
//! The transaction that does the work takes an advisory lock on the key, and stores a row with its reply. A concurrent repeat
//! therefore sees the lock, a later one sees the row, and one after a failure sees neither. `mesh.claim_idempotency_key` decides
//! whose key it is, for the libraries too.
//!
//! A request's first event carries a digest of its key. If the database loses the request, recovery stores a row under that
//! digest.

mod encryption;
mod key;

use std::fmt;

use axum::http::StatusCode;
use axum::http::request::Parts;
use bytes::Bytes;
use envelope::FlowContext;
use sha2::{Digest, Sha256};
use uuid::Uuid;

use self::encryption::ReplyKey;
use self::key::KEY_LEN_MAX;
pub(super) use self::key::Key;
use super::Problem;
use super::problem::ProblemType;
use super::reply::Rendered;
use super::secrets::{self, Redacted};
use crate::Tx;

/// An idempotency key and the request that uses it.
pub(super) struct Claim {
    pub(super) key: Key,
    /// The name that the application has given the sender.
    caller: Option<String>,
    /// The SHA-256 of what identifies the request, without its secrets, which could be guessed from it.
    fingerprint: [u8; 32],
    /// The context and the user, by which 0.6.0 told callers apart.
    old_caller: String,
    /// The fingerprints of 0.6.0 and earlier. They cover the context, and the first one covers the secrets too.
    old_fingerprints: [[u8; 32]; 2],
    reply_key: ReplyKey,
}

/// The sender of a request.
pub(super) struct Caller<'a> {
    pub(super) parts: &'a Parts,
    pub(super) context: &'a FlowContext,
    pub(super) name: Option<String>,
}

/// The result of claiming a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum KeyState {
    /// The key is new, and locked until this transaction ends.
    New(NewKey),
    /// The reply to the same request.
    Reply(Rendered),
    /// Another transaction holds the key.
    Running,
    /// The key was used for a different request.
    OtherRequest,
    /// The request is done, but nothing shows that the same caller has sent it.
    Withheld,
}

/// A key that no request has used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct NewKey {
    /// `<key>.<request>.<scope>.`. Every service can read it on the request's first event, so it consists of digests that are
    /// salted with the key.
    pub(super) digest: String,
    /// False if no repeat may get the reply.
    keeps_reply: bool,
}

/// A request that is done in the current transaction.
pub(super) struct Completed<'a> {
    pub(super) claim: &'a Claim,
    pub(super) key: &'a NewKey,
    pub(super) root_id: Uuid,
    pub(super) reply: &'a Rendered,
}

impl Claim {
    /// Takes the request's path parameters and canonical body, and what is left of them if it has secrets.
    pub(super) fn new(
        operation: &str,
        key: Key,
        Caller { parts, context, name }: Caller<'_>,
        (path, body): (&[(String, String)], &str),
        redacted: Option<&Redacted>,
    ) -> Self {
        let method = parts.method.as_str();
        let without_secrets = |context: &FlowContext| match redacted {
            Some(Redacted { input, .. }) => {
                fingerprint(method, operation, &input.path, &String::from_utf8_lossy(&input.body), context)
            }
            None => fingerprint(method, operation, path, body, context),
        };
        let secrets = redacted.map_or(&[][..], |redacted| &redacted.secrets);
        Self {
            fingerprint: without_secrets(&FlowContext::new()),
            old_caller: serde_json::json!([context.iter().collect::<Vec<_>>(), name]).to_string(),
            old_fingerprints: [fingerprint(method, operation, path, body, context), without_secrets(context)],
            reply_key: ReplyKey::new(operation, &key.0, parts.uri.query().unwrap_or_default(), secrets),
            caller: name,
            key,
        }
    }

    fn encrypt(&self, reply: &Rendered) -> Result<Vec<u8>, Problem> {
        let body = str::from_utf8(&reply.body).map_err(Problem::internal)?;
        let json = serde_json::to_vec(&(reply.status, &reply.headers, body)).map_err(Problem::internal)?;
        self.reply_key.encrypt(json).map_err(|_| Problem::internal(anyhow::anyhow!("cannot encrypt the reply")))
    }

    fn decrypt(&self, encrypted: &mut [u8]) -> Result<KeyState, Problem> {
        let Some(json) = self.reply_key.decrypt(encrypted) else { return Ok(KeyState::OtherRequest) };
        let (status, headers, body): (_, _, String) = serde_json::from_slice(json).map_err(Problem::internal)?;
        Ok(KeyState::Reply(Rendered { status, headers, body: body.into() }))
    }
}

/// Leaves out the key, which decrypts the reply.
impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claim").field("caller", &self.caller).finish_non_exhaustive()
    }
}

impl KeyState {
    /// The [outcome](Self::outcome) of a new key.
    pub(super) const FRESH: &str = "fresh";

    /// The label of the metric.
    pub(super) fn outcome(&self) -> &'static str {
        match self {
            Self::New(_) => Self::FRESH,
            Self::Reply(_) => "replayed",
            Self::Running => "in_progress",
            Self::OtherRequest => "mismatch",
            Self::Withheld => "withheld",
        }
    }
}

/// Hashes the method, the operation, the path parameters, the canonical body and the context. JSON formatting does not count.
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

/// Claims each key for this transaction, or reports how it is already used. A transaction's own locks do not stop it, so the keys
/// must differ.
pub(super) async fn claim(tx: &mut Tx, operation: &str, claims: &[&Claim]) -> Result<Vec<KeyState>, Problem> {
    if claims.is_empty() {
        return Ok(Vec::new());
    }
    let keys: Vec<_> = claims.iter().map(|claim| claim.key.0.as_str()).collect();
    let callers: Vec<_> = claims.iter().map(|claim| claim.caller.as_deref()).collect();
    let fingerprints: Vec<_> = claims.iter().map(|claim| &claim.fingerprint[..]).collect();
    let old_callers: Vec<_> = claims.iter().map(|claim| claim.old_caller.as_str()).collect();
    let old = |index: usize| claims.iter().map(|claim| &claim.old_fingerprints[index][..]).collect::<Vec<_>>();
    let rows = sqlx::query!(
        r#"
        select c.outcome as "outcome!", c.digest as "digest!", c.keeps_reply as "keeps_reply!",
               (c.stored).encrypted_reply, (c.stored).status, (c.stored).headers, (c.stored).body
        from unnest($2::text[], $3::text[], $4::bytea[], $5::text[], $6::bytea[], $7::bytea[])
                 with ordinality as r (key, caller, fingerprint, old_caller, with_secrets, without_secrets),
             mesh.claim_idempotency_key($1, r.key, r.caller, r.fingerprint, r.old_caller, array[r.with_secrets, r.without_secrets]) as c
        order by r.ordinality
        "#,
        operation,
        &keys as &[&str],
        &callers as &[Option<&str>],
        &fingerprints as &[&[u8]],
        &old_callers as &[&str],
        &old(0) as &[&[u8]],
        &old(1) as &[&[u8]],
    )
    .fetch_all(&mut **tx)
    .await?;

    let mut states = Vec::with_capacity(rows.len());
    for (claim, row) in claims.iter().zip(rows) {
        states.push(match (row.outcome.as_str(), row.encrypted_reply) {
            (KeyState::FRESH, _) => KeyState::New(NewKey { digest: row.digest, keeps_reply: row.keeps_reply }),
            ("replayed", Some(mut encrypted)) => claim.decrypt(&mut encrypted)?,
            ("replayed", None) => KeyState::Reply(Rendered {
                status: u16::try_from(row.status.unwrap_or_default()).map_err(Problem::internal)?,
                headers: serde_json::from_str(&row.headers.unwrap_or_default()).map_err(Problem::internal)?,
                body: Bytes::from(row.body.unwrap_or_default()),
            }),
            ("in_progress", _) => KeyState::Running,
            ("mismatch", _) => KeyState::OtherRequest,
            _ => KeyState::Withheld,
        });
    }
    Ok(states)
}

/// Stores the keys with their replies, for later repeats. A repeat gets the status 410 once `erase` has removed its reply.
pub(super) async fn store(tx: &mut Tx, operation: &str, completed: &[Completed<'_>]) -> Result<(), Problem> {
    if completed.is_empty() {
        return Ok(());
    }
    let digests: Vec<_> = completed.iter().map(|request| request.key.digest.as_str()).collect();
    let root_ids: Vec<_> = completed.iter().map(|request| request.root_id).collect();
    let replies = completed
        .iter()
        .map(|request| request.key.keeps_reply.then(|| request.claim.encrypt(request.reply)).transpose())
        .collect::<Result<Vec<_>, _>>()?;
    // The records of the requests share this round trip.
    let (event_ids, records): (Vec<Uuid>, Vec<String>) = tx.repeat.records.drain(..).unzip();
    sqlx::query!(
        "with recorded as (
             insert into mesh.request (event_id, request) select * from unnest($5::uuid[], $6::text[]) on conflict do nothing
         )
         insert into mesh.idempotency (operation, key, fingerprint, scope, root_id, encrypted_reply, status, headers, body)
         select $1, 'restored ' || split_part(digest, '.', 1), convert_to(split_part(digest, '.', 2), 'UTF8'),
                split_part(digest, '.', 3), root_id, reply, 410, '[]', ''
         from unnest($2::text[], $3::uuid[], $4::bytea[]) as r (digest, root_id, reply)",
        operation,
        &digests as &[&str],
        &root_ids,
        &replies as &[Option<Vec<u8>>],
        &event_ids,
        &records,
    )
    .execute(&mut **tx)
    .await?;
    Ok(())
}

/// Restores the key of a request that the database has lost, from the digest on its first event. Without the key itself the reply
/// cannot be encrypted, so one that holds a secret is dropped.
pub(crate) async fn restore(tx: &mut Tx, operation: &str, root_id: Uuid, digest: &str) -> sqlx::Result<()> {
    let (key, request, scope, credentials) = match digest.split('.').collect::<Vec<_>>()[..] {
        _ if digest.len() > KEY_LEN_MAX => return Ok(()),
        [key, request, scope, credentials] => (key, request, scope, credentials),
        // An older build has published it.
        [key, request] => (key, request, "", ""),
        _ => return Ok(()),
    };
    let key = format!("restored {key}");
    let lost = "the request was done, and its reply was lost with a rollback of the database";
    let reply = match tx.repeat.reply.take() {
        Some(reply) => secrets::without_secret(&reply),
        None => Rendered::of_problem(&Problem::conflict(lost)),
    };
    let status = i16::try_from(reply.status).map_err(|error| sqlx::Error::Encode(error.into()))?;
    let headers = serde_json::to_string(&reply.headers).map_err(|error| sqlx::Error::Encode(error.into()))?;
    // A key may be used again once it has expired.
    sqlx::query!(
        "delete from mesh.idempotency where operation = $1 and key = $2 and scope in ($3, '')",
        operation,
        key,
        scope
    )
    .execute(&mut **tx)
    .await?;
    let (event_id, record) = tx.repeat.records.pop().unzip();
    sqlx::query!(
        "with recorded as (
             insert into mesh.request (event_id, request) select $8, $9 where $8::uuid is not null on conflict do nothing
         )
         insert into mesh.idempotency (operation, key, fingerprint, root_id, status, headers, body, scope, credentials)
         values ($1, $2, $3, $4, $5, $6, $7, $10, $11)",
        operation,
        key,
        request.as_bytes(),
        root_id,
        status,
        headers,
        &reply.body[..],
        event_id,
        record,
        scope,
        credentials,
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

/// 409: the request is done, perhaps for someone else.
pub(super) fn withheld() -> Problem {
    Problem::new(
        StatusCode::CONFLICT,
        ProblemType::ReplyWithheld,
        "a request with this Idempotency-Key is done, but nothing shows that it was yours; to get the reply to a repeated \
         request, use a random UUID as the key, or let the operation name its caller with `user`",
    )
}

/// 422: the key belongs to another request.
pub(super) fn reused() -> Problem {
    let detail = "was used for a request with another path, query or body";
    Problem::new(
        StatusCode::UNPROCESSABLE_ENTITY,
        ProblemType::IdempotencyKeyReused,
        format!("this Idempotency-Key {detail}"),
    )
    .with_field("Idempotency-Key", detail)
}

#[cfg(test)]
mod tests;
