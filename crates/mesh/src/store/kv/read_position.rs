//! The service's position in the stream and the gaps that were accepted, in the bucket of dead letters, whose entries never expire.
//! Each key has two tokens, so no dead-letter pattern matches it.

use capture::erasure::Order;
use protocol::gap::Acceptance;

use crate::delivery::ReadPosition;
use crate::nats::bucket::{Bucket, KvError, Lifetime};

const POSITION: &str = "position.read";

pub(super) async fn load(bucket: &Bucket) -> Result<Option<ReadPosition>, KvError> {
    Ok(bucket.get(POSITION).await?.map(|found| found.value))
}

pub(super) async fn store(bucket: &Bucket, position: ReadPosition) -> Result<(), KvError> {
    loop {
        let written = match bucket.get::<ReadPosition>(POSITION).await? {
            Some(found) if found.value.since > position.since => return Ok(()),
            Some(found) => bucket.update(POSITION, &position, found.revision, Lifetime::OfBucket).await,
            None => bucket.create(POSITION, &position, Lifetime::OfBucket).await,
        };
        // A conflict means that another replica has stored its own.
        if !matches!(written, Err(KvError::Conflict { .. })) {
            return written.map(drop);
        }
    }
}

pub(super) async fn record(bucket: &Bucket, acceptance: &Acceptance) -> Result<(), KvError> {
    let key = format!("accepted_gap.{}", acceptance.at.unix_millis());
    bucket.create(&key, acceptance, Lifetime::OfBucket).await.map(drop)
}

/// The sequence at which a stream that starts at `first` would start if nothing had been erased from it.
pub(super) async fn unexpired_from(bucket: &Bucket, mut first: u64) -> Result<u64, KvError> {
    let erasures = bucket.read_all::<Order>("erasure.*").await?;
    while let Some(erasure) = erasures.iter().find(|it| it.value.head.start < first && first <= it.value.head.end) {
        first = erasure.value.head.start;
    }
    Ok(first)
}
