//! The table `activity`: counts for each of the last minutes.

use std::collections::BTreeMap;

use envelope::Timestamp;
use flows::FlowState;
use sqlx::{FromRow, PgConnection};

use super::FlowRecord;
use crate::view::Latency;

/// The overview shows 60 of them.
pub(super) const MINUTES_KEPT: i64 = 90;
/// Latency buckets for each doubling, so that one is at most 19 % wider than the one before.
const BUCKETS_PER_DOUBLING: f64 = 4.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, sqlx::Type)]
#[sqlx(type_name = "text", rename_all = "snake_case")]
pub(crate) enum Series {
    Published,
    Started,
    Completed,
    Cancelled,
}

#[derive(Debug, FromRow)]
pub(crate) struct Activity {
    pub(crate) minute: i64,
    pub(crate) series: Series,
    pub(crate) label: String,
    #[sqlx(try_from = "i64")]
    pub(crate) count: u64,
}

/// The changes of one transaction.
#[derive(Debug, Default)]
pub(super) struct Deltas(BTreeMap<(i64, Series, String), i64>);

/// Minutes since 1970.
pub(crate) fn minute_of(time: Timestamp) -> i64 {
    time.unix_millis().div_euclid(60_000)
}

impl Deltas {
    pub(super) fn add(&mut self, time: Timestamp, series: Series, label: String, count: i64) {
        *self.0.entry((minute_of(time), series, label)).or_default() += count;
    }

    /// Counts a flow in (1) or out (-1). Taking out its old row keeps the counts equal to those of a rebuild.
    pub(super) fn add_flow(&mut self, flow: &FlowRecord, count: i64) {
        self.add(flow.started_at.into(), Series::Started, String::new(), count);
        if flow.category.is_finished() {
            let is_completed = flow.category.state == FlowState::Completed.as_str();
            let series = if is_completed { Series::Completed } else { Series::Cancelled };
            self.add(flow.ended_at(), series, bucket(flow.duration_ms).to_string(), count);
        }
    }

    pub(super) async fn write(mut self, connection: &mut PgConnection, now: Timestamp) -> sqlx::Result<()> {
        self.0.retain(|(minute, ..), count| *count != 0 && *minute > minute_of(now) - MINUTES_KEPT);
        if self.0.is_empty() {
            return Ok(());
        }
        sqlx::query(
            "insert into observer.activity as a select * from unnest($1, $2, $3, $4)
             on conflict (minute, series, label) do update set count = a.count + excluded.count",
        )
        .bind(self.0.keys().map(|(minute, ..)| *minute).collect::<Vec<_>>())
        .bind(self.0.keys().map(|(_, series, _)| *series).collect::<Vec<_>>())
        .bind(self.0.keys().map(|(.., label)| label.as_str()).collect::<Vec<_>>())
        .bind(self.0.values().copied().collect::<Vec<_>>())
        .execute(connection)
        .await
        .map(drop)
    }
}

/// The upper bound of the bucket that a duration falls into, in milliseconds.
fn bucket(duration_ms: i64) -> u64 {
    let step = ((duration_ms.max(1) as f64).log2() * BUCKETS_PER_DOUBLING).ceil();
    (step / BUCKETS_PER_DOUBLING).exp2() as u64
}

/// The percentiles of the finished flows among these rows.
pub(crate) fn latency<'a>(rows: impl IntoIterator<Item = &'a Activity>) -> Option<Latency> {
    let mut buckets: BTreeMap<u64, u64> = BTreeMap::new();
    for row in rows.into_iter().filter(|row| matches!(row.series, Series::Completed | Series::Cancelled)) {
        *buckets.entry(row.label.parse().ok()?).or_default() += row.count;
    }
    let total: u64 = buckets.values().sum();
    let percentile = |percent: u64| {
        let mut seen = 0;
        buckets.iter().find_map(|(bound, count)| {
            seen += count;
            (seen * 100 >= total * percent).then_some(*bound)
        })
    };
    Some(Latency { p50_ms: percentile(50)?, p95_ms: percentile(95)?, p99_ms: percentile(99)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_rounded_up_by_at_most_a_fifth() {
        let row =
            |millis| Activity { minute: 0, series: Series::Completed, label: bucket(millis).to_string(), count: 1 };
        let rows: Vec<Activity> = (1..=1_000).map(row).collect();
        let found = latency(&rows).unwrap();
        for (found, exact) in [(found.p50_ms, 500), (found.p95_ms, 950), (found.p99_ms, 990)] {
            assert!((exact..=exact * 6 / 5).contains(&found), "{found} for {exact}");
        }
        assert_eq!(latency(&[]), None);
    }
}
