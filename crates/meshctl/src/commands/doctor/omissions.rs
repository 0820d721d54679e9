//! Reports the work that a service could not make up: the history of a new read model, and missed cron runs.

use std::time::Duration;

use cli_base::clock;
use cli_base::output::Escaped;
use client::broker::Broker;
use client::control;
use protocol::subscriber::{ListRequest, Omission};

use super::{Check, Finding};

/// The service cannot tell whether a person has made up for an omission, so the warning ends by itself.
const REPORTED_FOR: Duration = Duration::from_hours(14 * 24);

pub(super) async fn check(broker: &Broker, service: &str) -> Vec<Check> {
    let omissions = match control::ask(broker, service, &ListRequest {}).await {
        Ok(listed) => listed.omissions,
        Err(error) => {
            let name = format!("omissions of {service}");
            return vec![Check::skipped(Finding::SubscribersUnknown, name, error.to_string())];
        }
    };
    let since = clock::now().as_offset() - REPORTED_FOR;
    let recent = omissions.iter().filter(|omission| omission.recorded_at.as_offset() > since);
    recent.map(|omission| warning(service, omission)).collect()
}

fn warning(service: &str, omission: &Omission) -> Check {
    let name = format!("{service}/{}", Escaped(&omission.name));
    let remedy = "if you need what is missing, make up for it from your own data; after 14 days, only \
                  `meshctl subscribers list` shows this";
    Check::warning(Finding::WorkOmitted, name, Escaped(&omission.detail).to_string(), remedy)
}
