//! Computes how long the inbox must retain a settled delivery. No I/O.

use std::time::Duration;

use crate::nats::STREAM;

/// A configured retention of the inbox under which an effect could happen twice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InboxTooShort {
    configured: Duration,
    stream_age: Option<Duration>,
    horizon: Duration,
    /// The minimum retention; `None` means forever.
    pub(crate) needed: Option<Duration>,
}

impl std::error::Error for InboxTooShort {}

impl std::fmt::Display for InboxTooShort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let days = |duration: Duration| duration.as_secs_f64() / 86_400.0;
        write!(f, "MESH_INBOX_RETENTION_DAYS={} is shorter than an event may come again: ", days(self.configured))?;
        let horizon = days(self.horizon);
        match (self.stream_age, self.needed) {
            (Some(age), Some(needed)) => {
                write!(f, "the stream {STREAM} keeps it for {} days (max_age), and ", days(age))?;
                match self.horizon >= age {
                    true => write!(f, "MESH_REDRIVE_HORIZON_DAYS adds {horizon}")?,
                    false => f.write_str("for as long again when it lost it")?,
                }
                write!(f, "; set it to {} or more, or leave it out", days(needed).ceil())
            }
            _ => write!(
                f,
                "the stream {STREAM} keeps it for ever (max_age 0), MESH_REDRIVE_HORIZON_DAYS adds {horizon}; leave it out"
            ),
        }
    }
}

/// Returns how long a settled delivery is retained; `None` means forever. An event may be redelivered for as long as the stream
/// retains it, and sent again by hand for some time after. An event that the stream loses just before it expires is republished,
/// and retained for the same time again.
///
/// # Errors
/// [`InboxTooShort`] when less was configured.
pub(crate) fn inbox_retention(
    configured: Option<Duration>,
    stream_age: Option<Duration>,
    horizon: Duration,
) -> Result<Option<Duration>, InboxTooShort> {
    let needed = stream_age.map(|age| age + horizon.max(age));
    match (configured, needed) {
        (None, needed) => Ok(needed),
        (Some(configured), Some(needed)) if configured >= needed => Ok(Some(configured)),
        (Some(configured), needed) => Err(InboxTooShort { configured, stream_age, horizon, needed }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    #[test]
    fn the_inbox_is_retained_while_the_event_can_be_redelivered() {
        assert_eq!(inbox_retention(None, Some(7 * DAY), 14 * DAY), Ok(Some(21 * DAY)));
        assert_eq!(inbox_retention(Some(21 * DAY), Some(7 * DAY), 14 * DAY), Ok(Some(21 * DAY)));
        assert_eq!(inbox_retention(Some(90 * DAY), Some(7 * DAY), 14 * DAY), Ok(Some(90 * DAY)));
        assert_eq!(inbox_retention(None, Some(30 * DAY), Duration::ZERO), Ok(Some(60 * DAY)), "lost on its last day");
        assert_eq!(inbox_retention(None, None, 7 * DAY), Ok(None), "a stream that keeps everything");
    }

    #[test]
    fn a_shorter_retention_is_rejected_with_the_compared_values() {
        let error = inbox_retention(Some(20 * DAY), Some(7 * DAY), 14 * DAY).unwrap_err();
        assert_eq!(error.needed, Some(21 * DAY));
        assert_eq!(
            error.to_string(),
            "MESH_INBOX_RETENTION_DAYS=20 is shorter than an event may come again: the stream EVT keeps it for 7 days \
             (max_age), and MESH_REDRIVE_HORIZON_DAYS adds 14; set it to 21 or more, or leave it out"
        );
        let error = inbox_retention(Some(20 * DAY), Some(14 * DAY), 7 * DAY).unwrap_err().to_string();
        assert!(
            error.ends_with("and for as long again when it lost it; set it to 28 or more, or leave it out"),
            "{error}"
        );
        let error = inbox_retention(Some(3_650 * DAY), None, 7 * DAY).unwrap_err();
        assert!(error.to_string().contains("for ever"), "{error}");
        assert_eq!(error.needed, None);
    }
}
