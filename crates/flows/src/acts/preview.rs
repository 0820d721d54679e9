//! The wording of an act that is not applied yet.

use protocol::act::{Action, Preview, PreviewedState};

use crate::event::display_name;

/// The act as an order, such as `make HoldExpired due now instead of at 2026-01-31T09:30:00.000Z`. It leaves out the
/// body of an event and the values of a state.
pub fn wish(action: &Action, preview: &Preview) -> String {
    match (action, preview.scheduled.first()) {
        (Action::Publish { event, .. }, _) => format!("publish {}", display_name(event)),
        (Action::Fire { .. }, Some(timer)) => {
            format!("make {} due now instead of at {}", display_name(&timer.event), timer.due_at)
        }
        (Action::Unschedule { .. }, Some(timer)) => {
            format!("cancel {}, which is due at {}", display_name(&timer.event), timer.due_at)
        }
        (Action::Correct { saga, .. }, _) => format!("correct the saga {saga}"),
        _ => "act on the flow".to_owned(),
    }
}

/// The consequences of a correction that the new state does not show. Other acts have none.
pub fn remarks(preview: &Preview) -> Vec<String> {
    let Some(PreviewedState { before, after, had_ended, has_ended, is_repeatable, .. }) = &preview.state else {
        return Vec::new();
    };
    let mut remarks = Vec::new();
    if before == after {
        remarks.push("the state stays as it is".to_owned());
    }
    match (had_ended, has_ended) {
        (false, true) => remarks.push("the saga ends, and publishes nothing".to_owned()),
        (true, false) => remarks.push("the saga had ended, and runs again".to_owned()),
        _ => {}
    }
    for timer in &preview.scheduled {
        remarks.push(format!("it cancels {}, which is due at {}", display_name(&timer.event), timer.due_at));
    }
    if !is_repeatable {
        remarks.push("a personal or long value stays out of the record, so a failover cannot redo it".to_owned());
    }
    remarks
}
