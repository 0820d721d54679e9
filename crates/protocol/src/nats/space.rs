//! Forecasts when a stream will be full. A full stream refuses events, which stops every flow.
//!
//! The stream is its own history: the sequence at a past time tells how much was stored since then. That gives both the present
//! rate and what will expire on each coming day, so a forecast needs no stored state. All messages count with their mean size.

use std::time::Duration;

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::nats::{duration, limit, retention};

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(86_400);

/// The number of periods into which the retention is divided. Messages are assumed to expire evenly within one.
const PERIODS: u32 = 14;

/// The size and the limits of a stream.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// The size of all stored messages.
    pub bytes: u64,
    /// The size at which the stream refuses messages, by `max_bytes` or `max_msgs`.
    pub capacity: Option<u64>,
    message_bytes: f64,
    last_sequence: u64,
    max_age: Option<Duration>,
    age: Duration,
    /// The server's clock.
    now: OffsetDateTime,
}

/// The future of a stream if messages keep arriving at the present rate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Forecast {
    /// The rate of the last day.
    pub bytes_per_day: f64,
    /// `None` if enough expires in time, or if the stream has no limit.
    pub full_in: Option<Duration>,
}

impl Usage {
    /// Reads a reply to `STREAM.INFO`. Returns `None` if it lacks a field.
    pub fn of(info: &Value) -> Option<Self> {
        let time = |field: &str| OffsetDateTime::parse(info[field].as_str()?, &Rfc3339).ok();
        let config = info["config"].as_object()?;
        let bytes = info["state"]["bytes"].as_u64()?;
        let message_bytes = bytes as f64 / info["state"]["messages"].as_u64()?.max(1) as f64;
        let by_count = limit(config, "max_msgs").filter(|_| bytes > 0).map(|most| (most as f64 * message_bytes) as u64);
        let now = time("ts")?;
        Some(Self {
            bytes,
            capacity: limit(config, "max_bytes").into_iter().chain(by_count).min(),
            message_bytes,
            last_sequence: info["state"]["last_seq"].as_u64()?,
            // An extension grows with the wait of a consumer, so nothing expires while it lasts.
            max_age: duration(config, "max_age").filter(|_| retention::extension(config).is_zero()),
            age: (now - time("created")?).try_into().unwrap_or_default(),
            now,
        })
    }

    /// The share of the capacity that is used; `None` without a limit.
    pub fn used(&self) -> Option<f64> {
        self.capacity.map(|capacity| self.bytes as f64 / capacity as f64)
    }

    /// Whether the stream would refuse a message that is somewhat larger than usual.
    pub fn is_full(&self) -> bool {
        self.room() < 2.0 * self.message_bytes
    }

    /// Whether the stream is too new to have a usual rate. Its forecast then looks only a day ahead.
    pub fn is_new(&self) -> bool {
        self.age < HOUR
    }

    fn room(&self) -> f64 {
        self.capacity.map_or(f64::INFINITY, |capacity| capacity.saturating_sub(self.bytes) as f64)
    }

    /// Makes the forecast. `sequence_of` sends its argument to `STREAM.MSG.GET`, and returns the sequence of the message, if any.
    ///
    /// # Errors
    /// Those of `sequence_of`.
    pub async fn forecast<E, F>(&self, sequence_of: impl Fn(Value) -> F) -> Result<Forecast, E>
    where
        F: Future<Output = Result<Option<u64>, E>>,
    {
        let stored_within = |span: Duration| {
            let first = sequence_of(json!({ "start_time": (self.now - span).format(&Rfc3339).ok() }));
            async move {
                let messages = first.await?.map_or(0, |first| (self.last_sequence + 1).saturating_sub(first));
                // Sequences also count the messages that were erased.
                Ok::<f64, E>((messages as f64 * self.message_bytes).min(self.bytes as f64))
            }
        };
        let mut expiring = Vec::new();
        if let Some(max_age) = self.max_age {
            let mut older = self.bytes as f64;
            for periods_left in (0..PERIODS).rev() {
                let younger = stored_within(max_age / PERIODS * periods_left).await?;
                expiring.push(older - younger);
                older = younger;
            }
        }
        let known = self.age.max(HOUR).min(self.max_age.unwrap_or(DAY));
        let daily_rate = stored_within(DAY).await? / known.min(DAY).as_secs_f64();
        let hourly_rate = stored_within(HOUR).await? / known.min(HOUR).as_secs_f64();
        // The last hour may be a day's peak, so its rate counts only if it fills the stream within a day.
        let by_surge = self.full_in(hourly_rate, &expiring).filter(|time| *time < DAY);
        let by_trend = self.full_in(daily_rate, &expiring).filter(|_| !self.is_new());
        let full_in = by_trend.into_iter().chain(by_surge).min();
        Ok(Forecast { bytes_per_day: daily_rate * DAY.as_secs_f64(), full_in })
    }

    /// `rate` is in bytes a second, and `expiring` has the bytes that expire in each coming period.
    fn full_in(&self, rate: f64, expiring: &[f64]) -> Option<Duration> {
        if self.is_full() {
            return Some(Duration::ZERO);
        }
        let mut room = self.room();
        let Some(max_age) = self.max_age else { return Duration::try_from_secs_f64(room / rate).ok() };
        let period = max_age / PERIODS;
        for (periods_before, expires) in (0..PERIODS).zip(expiring) {
            let growth = rate * period.as_secs_f64() - expires;
            if growth > room {
                return Some(period * periods_before + period.mul_f64(room / growth));
            }
            room -= growth;
        }
        // After a whole retention at one rate, as much expires as arrives.
        None
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::future::ready;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    /// The hours until a stream of one-byte messages is full. `history` has spans of hours, the oldest first, each with its
    /// messages an hour.
    fn hours_left(history: &[(usize, u64)], max_bytes: u64, max_age_days: u64) -> Option<u64> {
        let hours: Vec<u64> = history.iter().flat_map(|&(hours, messages)| vec![messages; hours]).collect();
        let total: u64 = hours.iter().sum();
        let created = OffsetDateTime::UNIX_EPOCH;
        let now = created + HOUR * u32::try_from(hours.len()).unwrap();
        let usage = Usage::of(&json!({
            "created": created.format(&Rfc3339).unwrap(),
            "ts": now.format(&Rfc3339).unwrap(),
            "config": { "max_bytes": max_bytes, "max_msgs": -1, "max_age": max_age_days * 86_400_000_000_000 },
            "state": { "bytes": total, "messages": total, "last_seq": total },
        }))
        .unwrap();
        let forecast = pin!(usage.forecast(|request| {
            let start = OffsetDateTime::parse(request["start_time"].as_str().unwrap(), &Rfc3339).unwrap();
            let before: u64 = hours.iter().take((start - created).whole_hours().try_into().unwrap_or(0)).sum();
            ready(Ok::<_, Infallible>((before < total).then_some(before + 1)))
        }));
        let Poll::Ready(Ok(forecast)) = forecast.poll(&mut Context::from_waker(Waker::noop())) else { panic!() };
        forecast.full_in.map(|time| time.div_duration_f64(HOUR).round() as u64)
    }

    #[test]
    fn a_young_stream_fills_at_its_rate() {
        assert_eq!(hours_left(&[(6, 100)], 12_000, 14), Some(114));
        assert_eq!(hours_left(&[(48, 100)], 12_000, 14), Some(72));
        assert_eq!(hours_left(&[(48, 100)], 100_000, 0), Some(952), "nothing expires");
    }

    #[test]
    fn a_stream_that_holds_a_whole_retention_never_fills() {
        // Fourteen days take 33,600 bytes.
        assert_eq!(hours_left(&[(48, 100)], 34_000, 14), None);
        assert_eq!(hours_left(&[(336, 100)], 34_000, 14), None);
        assert_eq!(hours_left(&[(48, 0)], 34_000, 0), None);
    }

    #[test]
    fn only_the_excess_over_what_expires_fills_a_stream() {
        // It holds 36,000 bytes, and gains 200 - 100 an hour.
        assert_eq!(hours_left(&[(312, 100), (24, 200)], 40_000, 14), Some(40));
    }

    #[test]
    fn a_burst_that_has_yet_to_expire_can_fill_a_stream_at_a_rate_that_would_fit() {
        // It holds 32,400 bytes, none of which expire within twelve days.
        assert_eq!(hours_left(&[(288, 0), (24, 1_250), (24, 100)], 40_000, 14), Some(76));
    }

    #[test]
    fn a_surge_counts_at_once_and_a_peak_hour_does_not() {
        // It holds 34,600 bytes, and gains 1,100 - 100 an hour.
        assert_eq!(hours_left(&[(335, 100), (1, 1_100)], 40_600, 14), Some(6));
        assert_eq!(hours_left(&[(335, 100), (1, 300)], 40_600, 14), None);
    }

    #[test]
    fn a_full_stream_is_full_although_nothing_arrives() {
        assert_eq!(hours_left(&[(24, 100), (48, 0)], 2_400, 14), Some(0));
    }
}
