//! The steps of a demo that publish another team's event.

use anyhow::Context;
use project::{DemoRequest, FILE, Project};

use crate::commands::dev::sample::Sample;
use crate::commands::flows::exact::ExactTimeline;

/// The checked event of a step; `None` for a step that sends a request.
///
/// An event that can continue the `previous` step's flow gets its key by default, since a service may have chosen that key.
pub(super) fn of_step(
    project: &Project,
    step: &DemoRequest,
    previous: Option<&ExactTimeline>,
) -> anyhow::Result<Option<Sample>> {
    let make = |name: &str| {
        let mut sample = Sample::find(project, name)?;
        let continued = previous.filter(|flow| !sample.is_entry() && !flow.has(&sample.event_type.qualified_name()));
        if let Some(first) = continued.and_then(|flow| flow.events.first()) {
            sample.suggest_key(&first.key);
        }
        if let Some(body) = &step.exact_body {
            sample.set(&[], body)?;
        }
        sample.checked_key()?;
        anyhow::Ok(sample)
    };
    step.event().map(make).transpose().with_context(|| format!("{FILE}: the step `{}`", step.title))
}
