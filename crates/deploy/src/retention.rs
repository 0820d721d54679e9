//! `streams retain`: keeps events for as long as a consumer needs them.
//!
//! JetStream can expire messages by age or by interest, but not by both. So a periodic run extends `max_age` while a consumer is far
//! behind, and takes that back afterwards. Each run also records what every consumer has settled. A service that was down can then
//! tell that the events which have expired meanwhile were not for it.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use anyhow::Context;
use cli_base::outcome::Failure;
use client::STREAM;
use client::broker::Broker;
use client::consumers::Listed;
use client::declarations::store;
use client::jetstream::{ConsumerInfo, StreamInfo};
use envelope::Timestamp;
use project::nats::{AssetKind, Config, Declaration};
use protocol::nats::{duration, retention};
use serde::Serialize;
use serde_json::json;

use crate::plan::Live;

/// How long before an unread event would expire its retention is extended. Runs may fail for a weekend.
const MARGIN_MAX: Duration = Duration::from_hours(72);

/// A consumer whose oldest waiting event is near the declared age, or beyond it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Behind {
    /// The service.
    pub service: String,
    /// When that event was stored.
    pub waiting_since: Timestamp,
}

/// The retention of the stream, and the consumers that need more than the declared one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Retained {
    /// The stream's `max_age` in seconds; null is for ever.
    pub max_age_seconds: Option<u64>,
    /// Whether that is longer than declared.
    pub is_extended: bool,
    /// The consumers that are far behind.
    pub behind: Vec<Behind>,
}

/// The oldest event that one consumer still needs.
struct Need {
    service: String,
    /// It has settled all its events before this sequence.
    first_sequence: u64,
    waiting_since: Option<Timestamp>,
}

/// The stream and its consumers at one time.
struct Survey {
    stream: StreamInfo,
    config: Config,
    needs: Vec<Need>,
    /// The names of all durable consumers, declared or not.
    durables: Vec<String>,
}

/// Reports the retention, and changes nothing.
///
/// # Errors
/// When the stream or a consumer cannot be read.
pub async fn inspect(broker: &Broker) -> anyhow::Result<Retained> {
    Ok(Survey::read(broker).await?.report())
}

/// Sets the retention of the stream and of the inbox buckets to what the consumers need.
///
/// # Errors
/// When the stream or a consumer cannot be read, in which case nothing changes, or when the server refuses.
pub async fn retain(broker: &Broker) -> anyhow::Result<Retained> {
    let mut survey = Survey::read(broker).await?;
    let before = survey.config.clone();
    let wanted = survey.needs.iter().filter_map(|need| survey.wanted_age(need)).max().unwrap_or_default();
    retention::keep_for(&mut survey.config, wanted);
    let settled = survey.needs.iter().map(|need| (need.service.as_str(), settled(&before, &survey.stream, need)));
    retention::set_settled(&mut survey.config, settled);
    // An inbox must outlast the stream at every moment, or its service refuses to start.
    let is_raised = duration(&survey.config, "max_age") > duration(&before, "max_age");
    if is_raised {
        follow_with_inboxes(broker, &survey).await?;
    }
    update(broker, STREAM, &before, &survey.config).await?;
    if !is_raised {
        follow_with_inboxes(broker, &survey).await?;
    }
    Ok(survey.report())
}

/// Gives a declaration what [`retain`] has set on the server, so that it is no drift, and `apply` does not take it back.
pub(crate) fn kept(mut declaration: Declaration, live: &Live) -> Declaration {
    let Some(stream) = &live.stream else { return declaration };
    retention::carry_over(&mut declaration.stream, stream);
    let inbox_age = inbox_age(&declaration.stream);
    for (name, bucket) in declaration.buckets.iter_mut().filter(|(name, _)| name.starts_with("inbox_")) {
        if let Some(living) = live.buckets.get(name) {
            retention::carry_over(bucket, living);
        }
        retention::keep_for(bucket, inbox_age.max(duration(bucket, "max_age").unwrap_or_default()));
    }
    declaration
}

/// The age that the inbox buckets need beyond their declarations.
fn inbox_age(stream: &Config) -> Duration {
    let extended = duration(stream, "max_age").filter(|_| !retention::extension(stream).is_zero());
    extended.unwrap_or_default() * 2
}

async fn follow_with_inboxes(broker: &Broker, survey: &Survey) -> anyhow::Result<()> {
    for service in &survey.durables {
        let name = format!("KV_inbox_{service}");
        let before = match broker.stream_info(&name).await {
            Err(error) if error.is_not_found() => continue,
            info => config_of(&info.map_err(|error| error.during(format!("cannot read the stream {name}")))?)?,
        };
        let mut config = before.clone();
        retention::keep_for(&mut config, inbox_age(&survey.config));
        update(broker, &name, &before, &config).await?;
    }
    Ok(())
}

async fn update(broker: &Broker, stream: &str, before: &Config, config: &Config) -> anyhow::Result<()> {
    if config != before {
        let updated = broker.api(&format!("STREAM.UPDATE.{stream}"), config).await;
        updated.map_err(|error| error.during(format!("cannot set the retention of {stream}")))?;
    }
    Ok(())
}

/// The sequences among which a consumer has settled everything. They go on from those of the last run only if no event has left the
/// stream beyond them, since the consumer's own position does not show what has expired.
fn settled(before: &Config, stream: &StreamInfo, need: &Need) -> Range<u64> {
    let first = stream.state.first_seq.max(1);
    let earlier = retention::settled(before, &need.service).filter(|earlier| first <= earlier.end);
    earlier.map_or(first, |earlier| earlier.start)..need.first_sequence.max(first)
}

fn config_of(info: &StreamInfo) -> anyhow::Result<Config> {
    info.config.as_object().cloned().context("the server reports no configuration of the stream")
}

impl Survey {
    /// The consumers are read between two readings of the stream. Their needs cover every event of the first, and the second shows what may
    /// have expired before they were read.
    async fn read(broker: &Broker) -> anyhow::Result<Self> {
        let read_stream = async || {
            broker.stream_info(STREAM).await.map_err(|error| error.during(format!("cannot read the stream {STREAM}")))
        };
        let end = read_stream().await?.state.last_seq + 1;
        let installed = store::read(broker).await?;
        // Without installed declarations, nothing tells a service's consumer from another.
        let is_declared = |name: &str| installed.is_empty() || installed.owner_of(AssetKind::Consumer, name).is_some();
        let listed = Listed::read(broker, STREAM).await?;
        listed.has_all_that(|name| installed.owner_of(AssetKind::Consumer, name).is_some())?;
        let mut consumers: Vec<ConsumerInfo> = serde_json::from_value(listed.found.into())?;
        consumers.retain(|consumer| consumer.durable_name().is_some());
        let mut needs = Vec::new();
        for consumer in consumers.iter().filter(|consumer| is_declared(&consumer.name)) {
            needs.push(Need::read(broker, consumer, end).await?);
        }
        let stream = read_stream().await?;
        let durables = consumers.into_iter().map(|consumer| consumer.name).collect();
        Ok(Self { config: config_of(&stream)?, stream, needs, durables })
    }

    /// The `max_age` that a consumer needs, if the declared one is too short for it.
    fn wanted_age(&self, need: &Need) -> Option<Duration> {
        let declared = retention::declared_age(&self.config)?;
        let waited = (self.stream.ts?.as_offset() - need.waiting_since?.as_offset()).whole_seconds();
        let wanted = Duration::from_secs(waited.try_into().ok()?) + MARGIN_MAX.min(declared / 2);
        (wanted > declared).then_some(wanted)
    }

    fn report(&self) -> Retained {
        let behind = |need: &Need| Some(Behind { service: need.service.clone(), waiting_since: need.waiting_since? });
        Retained {
            max_age_seconds: duration(&self.config, "max_age").map(|age| age.as_secs()),
            is_extended: !retention::extension(&self.config).is_zero(),
            behind: self.needs.iter().filter(|need| self.wanted_age(need).is_some()).filter_map(behind).collect(),
        }
    }
}

impl Need {
    /// `end` follows the last sequence that the stream had before the consumer was read.
    async fn read(broker: &Broker, consumer: &ConsumerInfo, end: u64) -> anyhow::Result<Self> {
        let service = consumer.name.clone();
        let mut filters = consumer.filters();
        if filters.is_empty() {
            filters.push("evt.>");
        }
        let unreadable = || format!("cannot read the next event of {service}");
        let mut waiting = Vec::new();
        for filter in filters {
            let request = json!({ "seq": consumer.settled_sequence() + 1, "next_by_subj": filter });
            let reply = match broker.api(&format!("STREAM.MSG.GET.{STREAM}"), &request).await {
                Err(error) if error.is_no_message() => continue,
                reply => reply.map_err(|error| error.during(unreadable()))?,
            };
            let sequence = reply["message"]["seq"].as_u64().with_context(unreadable)?;
            waiting.push((sequence, Timestamp::from_rfc3339(reply["message"]["time"].as_str().unwrap_or_default())?));
        }
        // Neither answer is enough alone. The server counts an event in the backlog a moment after it has stored it, and it also
        // reports no message when it fails to load one.
        match waiting.into_iter().min() {
            Some((first_sequence, stored_at)) => Ok(Self { service, first_sequence, waiting_since: Some(stored_at) }),
            None if consumer.backlog() == 0 => Ok(Self { service, first_sequence: end, waiting_since: None }),
            None => Err(Failure::unreachable(unreadable())),
        }
    }
}

impl fmt::Display for Behind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} has events waiting since {}", self.service, self.waiting_since)
    }
}

impl fmt::Display for Retained {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(seconds) = self.max_age_seconds else { return write!(f, "{STREAM} keeps events for ever") };
        let age = humantime::format_duration(Duration::from_secs(seconds));
        let compared = if self.is_extended { "which is longer than declared" } else { "as declared" };
        write!(f, "{STREAM} keeps events for {age}, {compared}")?;
        self.behind.iter().try_for_each(|behind| write!(f, "; {behind}"))
    }
}
