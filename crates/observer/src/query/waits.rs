//! Presents what a flow waits for.

use flows::diagnosis::Cause;
use flows::{Diagnosis, Waits};

use super::mask::Mask;
use crate::view::{Time, Wait, Why};

pub(super) fn waits(waits: &Waits, mask: &Mask) -> Vec<Wait> {
    let mut positions = 0..;
    let shown = |wait: &flows::Wait| Wait {
        cause: wait.code().to_owned(),
        service: wait.service().to_owned(),
        expect: wait.expect().to_vec(),
        text: mask.text(&wait.to_string()),
        notes: wait.notes().iter().map(|note| mask.text(note)).collect(),
        due_at: if let flows::Wait::Scheduled { due_at, .. } = wait { Some(Time(*due_at)) } else { None },
        routes: match wait {
            flows::Wait::Request { routes, .. } => routes.iter().map(ToString::to_string).collect(),
            _ => Vec::new(),
        },
        why: wait.diagnosis().and_then(|_| positions.next()),
    };
    waits.waits.iter().map(shown).collect()
}

pub(super) fn why(Diagnosis { service, expect, cause, blocker, .. }: Diagnosis, mask: &Mask) -> Why {
    Why {
        cause: cause.code().to_owned(),
        text: mask.text(&cause.text_behind(&service, blocker.as_ref())),
        subscriber: cause.subscriber().map(str::to_owned),
        error: cause.error().map(|error| mask.text(error)),
        discarded: matches!(&cause, Cause::DeadLetter { state, .. } if state == "discarded"),
        needs_operator: cause.needs_a_person_behind(blocker.as_ref()),
        service,
        expect,
    }
}
