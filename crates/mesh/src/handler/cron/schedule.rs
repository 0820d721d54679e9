//! The instants of a cron pattern in a time zone. Pure.

use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use time::OffsetDateTime;

#[derive(Debug)]
pub(super) struct Schedule {
    pattern: croner::Cron,
    zone: TimeZone,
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

    /// The last run at or before `time`.
    pub(super) fn latest(&self, time: OffsetDateTime) -> anyhow::Result<OffsetDateTime> {
        instant(&self.pattern.find_previous_occurrence(&self.local(time)?, true)?)
    }

    fn local(&self, time: OffsetDateTime) -> anyhow::Result<ZonedDateTime> {
        Ok(jiff::Timestamp::from_second(time.unix_timestamp())?.to_zoned_datetime(self.zone.clone()))
    }
}

fn instant(local: &ZonedDateTime) -> anyhow::Result<OffsetDateTime> {
    Ok(OffsetDateTime::from_unix_timestamp(local.timestamp().as_second())?)
}
