//! The released module `flows::cause`, which the [`Diagnoser`] has replaced.
#![expect(clippy::disallowed_types, reason = "it exports the released types")]

use std::borrow::Borrow;

use contracts::catalogue::ServiceEntry;

pub use super::{Diagnoser, Diagnosis};
pub use crate::compat::{Cause, Why};
use crate::{Evidence, Timeline, questions};

/// Why a flow is open, as [`Diagnoser::diagnose`] finds it.
pub fn of(timeline: &Timeline, services: &[ServiceEntry], evidence: impl Fn(&str) -> Evidence) -> Vec<Why> {
    explain(timeline, services, evidence)
}

/// The same as [`of`], and the evidence may be borrowed.
pub fn explain<E: Borrow<Evidence>>(
    timeline: &Timeline,
    services: &[ServiceEntry],
    evidence: impl Fn(&str) -> E,
) -> Vec<Why> {
    let asked = questions(std::slice::from_ref(timeline), services).into_keys();
    let reports: Vec<(E, String)> = asked.map(|service| (evidence(&service), service)).collect();
    let none = Evidence::default();
    let diagnoser = Diagnoser::new(services, reports.iter().map(|(it, service)| (service, it.borrow())), &none);
    diagnoser.diagnose(timeline).into_iter().map(|diagnosis| diagnosis.why).collect()
}
