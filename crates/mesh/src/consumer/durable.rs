//! Verifies the service's durable consumer. `meshctl streams apply` creates it; a service never does.

use async_nats::jetstream::consumer::{Config, PullConsumer};
use async_nats::jetstream::context::{ConsumerInfoError, ConsumerInfoErrorKind};
use protocol::nats::GRANT;
use protocol::nats::{KEY_ORDER, KeyOrder, covers};

use crate::delivery::{Inbox, Registry};
use crate::nats::{Connection, STREAM};

/// Why the durable consumer cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DurableError {
    /// The stream or the durable consumer does not exist.
    #[error("durable consumer `{name}` on stream {STREAM} does not exist ({why}); run `meshctl streams apply`")]
    Missing { name: &'static str, why: String },
    /// The lookup got no reply. A missing permission looks the same.
    #[error(
        "durable consumer `{name}` on stream {STREAM} cannot be read ({why}); a missing permission looks like this too, \
         for which {GRANT}"
    )]
    Unavailable { name: &'static str, why: String },
    /// The consumer's configuration differs from what this build relies on.
    #[error("durable consumer `{name}` on stream {STREAM} has drifted: {}; run `meshctl streams diff`", .differences.join("; "))]
    Drifted { name: &'static str, differences: Vec<String> },
    /// A pull could not be started.
    #[error("pull from durable consumer `{name}`: {why}")]
    Pull { name: &'static str, why: String },
}

/// Looks up the durable consumer and checks the settings that this build relies on.
pub(super) async fn verify<Context>(
    connection: &Connection,
    name: &'static str,
    registry: &Registry<Context>,
) -> Result<PullConsumer, DurableError> {
    let unavailable = |why: String| DurableError::Unavailable { name, why };
    let stream =
        connection.jetstream.get_stream_no_info(STREAM).await.map_err(|error| unavailable(error.to_string()))?;
    let consumer: PullConsumer = stream.get_consumer(name).await.map_err(|error| lookup_failed(name, &*error))?;
    let differences = differences(&consumer.cached_info().config, registry);
    if differences.is_empty() { Ok(consumer) } else { Err(DurableError::Drifted { name, differences }) }
}

/// Like [`verify`], and refuses an order across subscribers that the service's store cannot keep.
pub(crate) async fn verify_at_start<I: Inbox>(
    connection: &Connection,
    name: &'static str,
    registry: &Registry<I::Context>,
) -> Result<(), DurableError> {
    let consumer = verify(connection, name, registry).await?;
    if !I::QUEUES && KeyOrder::of(&as_json(&consumer.cached_info().config)).is_across_subscribers {
        let why =
            format!("its metadata has {KEY_ORDER}, which needs a database: give the service one, or remove the entry");
        return Err(DurableError::Drifted { name, differences: vec![why] });
    }
    Ok(())
}

/// The configuration in the form that [`nats_rules`] reads.
pub(super) fn as_json(config: &Config) -> protocol::nats::Config {
    serde_json::json!(config).as_object().cloned().unwrap_or_default()
}

fn lookup_failed(name: &'static str, error: &(dyn std::error::Error + Send + Sync + 'static)) -> DurableError {
    let why = error.to_string();
    match error.downcast_ref().map(ConsumerInfoError::kind) {
        Some(ConsumerInfoErrorKind::NotFound | ConsumerInfoErrorKind::StreamNotFound) => {
            DurableError::Missing { name, why }
        }
        _ => DurableError::Unavailable { name, why },
    }
}

/// The subjects that the consumer delivers.
pub(super) fn filters(config: &Config) -> Vec<&str> {
    match (&config.filter_subjects[..], config.filter_subject.as_str()) {
        ([], "") => vec!["evt.>"],
        ([], single) => vec![single],
        (several, _) => several.iter().map(String::as_str).collect(),
    }
}

/// Lists the fields that differ from what the runtime relies on.
fn differences<Context>(config: &Config, registry: &Registry<Context>) -> Vec<String> {
    let violations = protocol::nats::consumer(&as_json(config));
    let mut found: Vec<String> = violations.into_iter().map(|violation| violation.why).collect();
    let filters = filters(config);
    let wanted =
        registry.iter().flat_map(|subscriber| subscriber.reads().into_iter().map(move |wanted| (subscriber, wanted)));
    for (subscriber, wanted) in wanted {
        let is_covered = |bucket: u32| {
            let subject = format!("evt.{}.{}.v{}.{bucket}", wanted.domain, wanted.name, wanted.major);
            filters.iter().any(|filter| covers(filter, &subject))
        };
        if !(0..envelope::BUCKETS).all(is_covered) {
            found.push(format!("no filter for all of {wanted}, which `{}` reads", subscriber.name()));
        }
    }
    found
}
