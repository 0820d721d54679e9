//! Warns before a NATS certificate expires. Open connections survive the expiry, so the outage would come with the next restart.

use cli_base::clock;
use client::broker::ANSWER_WITHIN;
use client::target::Target;
use serde_json::Value;
use time::format_description::well_known::Rfc3339;
use time::{Duration, OffsetDateTime};

use super::{Check, Finding};

const NAME: &str = "certificates";
/// The same threshold as in the alert `MeshCertificateExpiring`.
const WARN_AHEAD: Duration = Duration::days(30);
const REMEDY: &str = "renew it; `meshctl secrets renew` replaces those of the servers (docs/install/maintain.md)";

/// Returns `None` without TLS. Only `varz`, the monitoring endpoint's reply, shows the certificate of the routes between servers.
pub(super) async fn check(
    target: &Target,
    tls_required: bool,
    varz: impl Future<Output = Option<Value>>,
) -> Option<Check> {
    let tls = target.tls.files();
    let mut expiries = Vec::new();
    if tls_required || tls.is_wanted() {
        match tls.expiries(&target.nats_url, ANSWER_WITHIN).await {
            Ok(found) => expiries.extend(found),
            Err(error) => {
                return Some(Check::skipped(Finding::CertificatesUnknown, NAME, format!("cannot be read: {error}")));
            }
        }
    }
    let of_routes = |varz: Value| OffsetDateTime::parse(varz["cluster"]["tls_cert_not_after"].as_str()?, &Rfc3339).ok();
    expiries.extend(varz.await.and_then(of_routes).map(|at| ("routes", at)));
    judge(expiries, clock::now().as_offset())
}

fn judge(mut expiries: Vec<(&str, OffsetDateTime)>, now: OffsetDateTime) -> Option<Check> {
    expiries.sort_by_key(|(_, at)| *at);
    let (_, first) = *expiries.first()?;
    if first - now >= WARN_AHEAD {
        let names: Vec<&str> = expiries.iter().map(|(name, _)| *name).collect();
        return Some(Check::ok(NAME, format!("valid until {} or later: {}", first.date(), names.join(", "))));
    }
    let due = expiries.iter().filter(|(_, at)| *at - now < WARN_AHEAD).map(|(name, at)| {
        format!("the {name} certificate {} on {}", if *at < now { "expired" } else { "expires" }, at.date())
    });
    let detail = due.collect::<Vec<_>>().join("; ");
    Some(match first < now {
        true => Check::failed(Finding::CertificateExpired, NAME, detail, REMEDY),
        false => Check::warning(Finding::CertificateExpiring, NAME, detail, REMEDY),
    })
}
