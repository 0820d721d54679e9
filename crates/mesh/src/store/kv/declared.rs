//! Verifies a service's buckets. They are declared in `nats/`, and never created by a service.

use protocol::nats::GRANT;
use std::sync::{Arc, Once};

use async_nats::jetstream::context::GetStreamErrorKind;
use protocol::nats::Config;
use serde_json::json;

use super::{DEAD, INBOX};
use crate::nats::bucket::{Bucket, bucket_name};
use crate::nats::{Broker, STREAM};

/// The buckets that a service needs.
#[derive(Debug, Clone)]
pub(crate) struct Buckets {
    names: Vec<String>,
    /// The check runs periodically, but a non-fatal problem is logged only once.
    warned: Arc<Once>,
}

/// Why the buckets cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeclaredError {
    #[error("the bucket `{bucket}` does not exist ({why}); run `meshctl streams apply`")]
    Missing { bucket: String, why: String },
    #[error(
        "the bucket `{bucket}` cannot be read ({why}); a missing permission looks like this too, for which {GRANT}"
    )]
    Unavailable { bucket: String, why: String },
    #[error("the bucket `{bucket}` has drifted: {}; run `meshctl streams diff`", .differences.join("; "))]
    Drifted { bucket: String, differences: Vec<String> },
}

impl Buckets {
    pub(crate) fn of(service: &str, own: &[&str]) -> Self {
        let all = [INBOX, DEAD].into_iter().chain(own.iter().copied());
        Self { names: all.map(|bucket| bucket_name(bucket, service)).collect(), warned: Arc::new(Once::new()) }
    }

    /// Checks that the buckets exist and have the settings that this build needs.
    pub(crate) async fn check(&self, broker: &Broker) -> Result<(), DeclaredError> {
        let events_age = protocol::nats::duration(&config_of(broker, STREAM, STREAM).await?, "max_age");
        let mut forgetful = Vec::new();
        for bucket in &self.names {
            let config = config_of(broker, bucket, &Bucket::stream_of(bucket)).await?;
            let violations = protocol::nats::bucket(bucket, &config, events_age);
            if !violations.is_empty() {
                let differences = violations.into_iter().map(|violation| violation.why).collect();
                return Err(DeclaredError::Drifted { bucket: bucket.clone(), differences });
            }
            if protocol::nats::forgets_at_restart(&config) {
                forgetful.push(bucket);
            }
        }
        if !forgetful.is_empty() {
            self.warned.call_once(|| {
                tracing::warn!(
                    buckets = ?forgetful,
                    "without subject_delete_marker_ttl a restart of NATS drops unsettled entries that are older than max_age; \
                     run `meshctl streams apply`"
                );
            });
        }
        Ok(())
    }
}

async fn config_of(broker: &Broker, bucket: &str, stream: &str) -> Result<Config, DeclaredError> {
    let bucket = bucket.to_owned();
    let jetstream = broker.connection().jetstream;
    match jetstream.get_stream(stream).await {
        Ok(stream) => Ok(json!(stream.cached_info().config).as_object().cloned().unwrap_or_default()),
        Err(error) => Err(match error.kind() {
            GetStreamErrorKind::JetStream(why) if why.code() == 404 => {
                DeclaredError::Missing { bucket, why: why.to_string() }
            }
            _ => DeclaredError::Unavailable { bucket, why: error.to_string() },
        }),
    }
}
