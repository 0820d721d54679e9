//! The instants of a cron pattern in a time zone. Pure.

use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use time::{Duration, OffsetDateTime};

#[derive(Debug)]
pub(super) struct Schedule {
    pattern: croner::Cron,
    zone: TimeZone,
}

/// The runs that are to be published.
#[derive(Debug, Default)]
pub(super) struct DueRuns {
    /// The oldest first.
    pub(super) runs: Vec<OffsetDateTime>,
    /// The first of the earlier runs that were beyond the limit.
    pub(super) left_out_from: Option<OffsetDateTime>,
}

impl Schedule {
    pub(super) fn parse(pattern: &str, time_zone: &str) -> Result<Self, String> {
        // Without a year, a pattern that matches once has a next and a latest run at any time.
        let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(FixedTimeRule::NoWildcard).build();
        let schedule = Self {
            pattern: parser.parse(pattern).map_err(|error| format!("pattern {pattern:?}: {error}"))?,
            zone: TimeZone::get(time_zone)
                .map_err(|_| format!("{time_zone:?} is no IANA time zone, such as Europe/Berlin"))?,
        };
        schedule.next_after(OffsetDateTime::UNIX_EPOCH).map_err(|_| format!("pattern {pattern:?} matches no date"))?;
        Ok(schedule)
    }

    pub(super) fn next_after(&self, time: OffsetDateTime) -> anyhow::Result<OffsetDateTime> {
        instant(&self.pattern.find_next_occurrence(&self.local(time)?, false)?)
    }

    /// The latest `limit` runs from `from` to `now`, both included.
    pub(super) fn due(&self, from: OffsetDateTime, now: OffsetDateTime, limit: usize) -> anyhow::Result<DueRuns> {
        let runs = self.first_runs(from, now, limit + 1)?;
        if runs.len() <= limit {
            return Ok(DueRuns { runs, left_out_from: None });
        }
        let mut start = self.latest(now)?;
        for _ in 1..limit {
            start = self.latest(start - Duration::SECOND)?;
        }
        Ok(DueRuns { runs: self.first_runs(start, now, limit)?, left_out_from: Some(runs[0]) })
    }

    fn first_runs(
        &self,
        from: OffsetDateTime,
        until: OffsetDateTime,
        count: usize,
    ) -> anyhow::Result<Vec<OffsetDateTime>> {
        let mut runs = Vec::new();
        let mut run = self.next_after(from - Duration::SECOND)?;
        while run <= until && runs.len() < count {
            runs.push(run);
            run = self.next_after(run)?;
        }
        Ok(runs)
    }

    /// The last run at or before `time`.
    fn latest(&self, time: OffsetDateTime) -> anyhow::Result<OffsetDateTime> {
        instant(&self.pattern.find_previous_occurrence(&self.local(time)?, true)?)
    }

    fn local(&self, time: OffsetDateTime) -> anyhow::Result<ZonedDateTime> {
        Ok(jiff::Timestamp::from_second(time.unix_timestamp())?.to_zoned_datetime(self.zone.clone()))
    }
}

fn instant(local: &ZonedDateTime) -> anyhow::Result<OffsetDateTime> {
    Ok(OffsetDateTime::from_unix_timestamp(local.timestamp().as_second())?)
}
