//! Reports events that wait for a service until they would expire, and those that may have expired unread.

use deploy::retention::{Behind, Retained};
use protocol::status::StatusReply;

use super::{Check, Finding};

/// One check for each consumer that is far behind.
pub(super) fn abandoned(retained: &Retained) -> impl Iterator<Item = Check> {
    let fate = match retained.is_extended {
        true => "the stream keeps all events since then, and grows",
        false => "they expire soon, unless `meshctl streams retain` runs every hour",
    };
    retained.behind.iter().map(move |behind| {
        let name = format!("retention for {}", behind.service);
        Check::warning(Finding::ConsumerAbandoned, name, format!("{behind}; {fate}"), remedy(behind))
    })
}

pub(super) fn remedy(Behind { service, .. }: &Behind) -> String {
    format!("let {service} catch up, or if it is gone for good, run `meshctl retire service {service}`")
}

pub(super) fn gap(service: &str, replicas: &[StatusReply]) -> Option<Check> {
    let gap = replicas.iter().find_map(|replica| replica.gap)?;
    let remedy = format!(
        "make up for them from the publishers' data, then run `meshctl streams accept-gap {service} --because TEXT` \
         (docs/retention.md)"
    );
    let detail = format!("{gap}, so nothing is delivered");
    Some(Check::failed(Finding::EventsExpired, format!("expired events of {service}"), detail, remedy))
}
