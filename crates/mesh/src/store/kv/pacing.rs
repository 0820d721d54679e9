//! Pauses and rate limits in the bucket of dead letters, whose entries never expire. Times are by the server's clock.

use std::sync::Arc;
use std::time::Duration;

use protocol::subscriber::{self, Pause, Resume};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::serde::rfc3339;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::delivery::pacing::RESERVE_AHEAD;
use crate::handler::rate::Rate;
use crate::nats::bucket::{Bucket, KvError, Lifetime};
use crate::store::operation::PauseChange;

/// How often a reservation is tried while other replicas are faster.
const TRIES_MAX: u32 = 10;

/// The entries `pause.<subscriber>`, `resume.<subscriber>` and `rate.<subscriber>`. They are never removed. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct KvPacing {
    bucket: Bucket,
    /// Concurrent reservations of one process would only conflict with each other.
    reserving: Arc<Mutex<()>>,
}

/// The first start that a rate limit has not given out.
#[derive(Serialize, Deserialize)]
struct NextStart(#[serde(with = "rfc3339")] OffsetDateTime);

impl KvPacing {
    pub(super) fn new(bucket: Bucket) -> Self {
        Self { bucket, reserving: Arc::default() }
    }

    pub(super) async fn pause(&self, subscriber: &str) -> Result<Option<Pause>, KvError> {
        Ok(self.bucket.get(&format!("pause.{subscriber}")).await?.and_then(|found| found.value))
    }

    pub(super) async fn last_resume(&self, subscriber: &str) -> Result<Option<Resume>, KvError> {
        if self.pause(subscriber).await?.is_some() {
            return Ok(None);
        }
        Ok(self.bucket.get(&format!("resume.{subscriber}")).await?.map(|found| found.value))
    }

    /// The entry of the pause decides between two requests, so the record of a resume is written after it.
    pub(super) async fn set_pause(
        &self,
        name: &str,
        change: &PauseChange,
        revision: Option<i64>,
    ) -> Result<bool, KvError> {
        let pause_key = format!("pause.{name}");
        let resume_key = format!("resume.{name}");
        let stored = self.bucket.get::<Option<Pause>>(&pause_key).await?;
        let resumed = self.bucket.get::<Resume>(&resume_key).await?;
        let paused = stored.as_ref().and_then(|found| found.value.as_ref());
        let current = subscriber::revision(paused, resumed.as_ref().map(|found| &found.value));
        if revision.is_some_and(|seen| seen != current) {
            return Ok(false);
        }
        let pause = match change {
            PauseChange::Pause(pause) => Some(pause),
            PauseChange::Resume(_) => None,
        };
        let read_at = stored.map_or(0, |found| found.revision);
        match self.bucket.update(&pause_key, &pause, read_at, Lifetime::OfBucket).await {
            Err(KvError::Conflict { .. }) => return Ok(false),
            written => written?,
        };
        if let PauseChange::Resume(resume) = change {
            let read_at = resumed.map_or(0, |found| found.revision);
            self.bucket.update(&resume_key, resume, read_at, Lifetime::OfBucket).await?;
        }
        Ok(true)
    }

    pub(super) async fn reserve_start(
        &self,
        subscriber: &str,
        rate: Rate,
        within: Duration,
    ) -> Result<Option<Duration>, KvError> {
        let key = format!("rate.{subscriber}");
        let now = self.bucket.now().await?;
        let asked = Instant::now();
        let now = || now + asked.elapsed();
        let _reserving = self.reserving.lock().await;
        for _ in 0..TRIES_MAX {
            let (next, revision) =
                self.bucket.get::<NextStart>(&key).await?.map(|it| (it.value.0, it.revision)).unzip();
            let start = next_start(next, now(), rate);
            if start > now() + within {
                break;
            }
            let next = NextStart(start + rate.interval());
            match self.bucket.update(&key, &next, revision.unwrap_or(0), Lifetime::OfBucket).await {
                Ok(_) => return Ok(Some((start - now()).try_into().unwrap_or_default())),
                Err(KvError::Conflict { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}

/// A stored start that no reservation can have reached was written under a lower limit, or before the clock was set back.
fn next_start(stored: Option<OffsetDateTime>, now: OffsetDateTime, rate: Rate) -> OffsetDateTime {
    let plausible = stored.filter(|stored| *stored <= now + rate.interval() + 2 * RESERVE_AHEAD);
    plausible.map_or(now, |stored| stored.max(now - rate.slack()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_earns_no_burst_and_an_impossible_start_is_ignored() {
        let at = |millis| OffsetDateTime::UNIX_EPOCH + time::Duration::milliseconds(millis);
        for (stored, per_second, expected) in [(300, 1, 300), (-60_000, 1, 0), (-60_000, 100, -50), (3_600_000, 1, 0)] {
            assert_eq!(next_start(Some(at(stored)), at(0), Rate::per_second(per_second)), at(expected), "{stored}");
        }
    }
}
