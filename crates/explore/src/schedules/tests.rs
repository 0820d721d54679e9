//! Tests when a deadline's wait counts as over, and when a renewal counts as stopped.

use sandbox::story;

use super::*;
use crate::run::sample;

/// An environment is provisioned and runs until it is deleted. If `has_approval`, a person has to agree before it is built.
fn roles(has_approval: bool) -> Graph {
    let events: [(&str, &[&str]); 6] = [
        ("env_requested", &["entry"]),
        ("vm_booked", &["effect"]),
        ("released", &["undo"]),
        ("env_failed", &["failure", "end"]),
        ("env_deleted", &["end"]),
        ("env_handed_over", &["end"]),
    ];
    let reactions: [(&str, &[&str]); 4] = [
        ("approved", &["vm_requested"]),
        ("vm_requested", &["vm_booked"]),
        ("deletion_requested", &["released", "env_deleted"]),
        ("released", &["env_deleted"]),
    ];
    let requested = ["env_requested", "deletion_requested", "approved"];
    let catalogue = story::catalogue(&events, &reactions, &requested[..2 + usize::from(has_approval)]).unwrap();
    Graph::new(&catalogue.services, &[], &story::roles(&["approval_requested", "env_ready"], &[]))
}

fn short(event: Option<&Named>) -> &str {
    event.map_or("", |event| event.name.trim_start_matches("shop."))
}

#[test]
fn a_wait_is_over_after_a_success_or_at_the_last_goal() {
    let built = "vm_requested > vm_booked, vm_booked > env_ready";
    for (has_approval, story, expected) in [
        (false, format!("env_requested > vm_requested +env_expired, {built}"), "env_ready"),
        (false, "env_requested > +env_expired, x > env_handed_over".to_owned(), "env_handed_over"),
        // A lifetime, which begins with the goal or is long.
        (false, format!("env_requested > vm_requested, {built} +env_expired"), ""),
        (false, format!("env_requested > vm_requested ++env_expired, {built}"), ""),
        // The deadline of the whole flow still waits for the approval.
        (true, "env_requested > +env_expired, x > approval_requested".to_owned(), ""),
        (true, "env_requested > approval_requested +approval_expired".to_owned(), ""),
        // After a failure, the deadline may be what undoes a step.
        (false, "env_requested > +env_expired, x > env_failed".to_owned(), ""),
        (false, "env_requested > +env_expired, x@b > env_handed_over@b".to_owned(), ""),
    ] {
        let run = sample(&format!("request > env_requested, {story}"));
        let pending = Pending { roles: &roles(has_approval), run: &run, waiting: &run.waiting[0] };
        assert_eq!(short(pending.end_of_wait(None, true, true)), expected, "{story}");
    }
}

#[test]
fn an_answer_ends_a_wait_if_that_is_declared_and_is_otherwise_in_doubt_whatever_its_name() {
    let roles = roles(true);
    let approved = Names::from(["shop.approved".to_owned()]);
    let ready = Names::from(["shop.env_ready".to_owned()]);
    for name in ["approval_expired", "hold_expired"] {
        let run =
            sample(&format!("request > env_requested, env_requested > approval_requested +{name}, request > approved"));
        let pending = Pending { roles: &roles, run: &run, waiting: &run.waiting[0] };
        assert_eq!(short(pending.end_of_wait(None, true, true)), "");
        assert_eq!(short(pending.end_of_wait(Some(&approved), true, true)), "approved");
        assert_eq!(short(pending.end_of_wait(Some(&ready), true, true)), "");
        assert_eq!(short(pending.possible_end(None, true)), "approved");
        assert_eq!(short(pending.possible_end(Some(&ready), true)), "");
    }
}

#[test]
fn a_renewal_is_stopped_by_an_end_of_its_key_an_undo_of_its_beginning_or_a_stopping_request() {
    for (story, expected) in [
        ("env_requested > +renewal_due, x > env_deleted", "env_deleted"),
        ("x > env_failed, env_requested > +renewal_due", "env_failed"),
        ("env_requested > vm_booked +renewal_due, x > released", "released"),
        ("env_requested > +renewal_due, request > paused", "paused"),
        ("env_requested > +renewal_due, request > paused, request > resumed", ""),
        ("env_requested > env_handed_over +renewal_due", ""),
        // An invoice is still collected after its subscription has ended.
        ("env_requested > +renewal_due@invoice, x > env_deleted", ""),
    ] {
        let run = sample(&format!("request > env_requested, {story}"));
        let pending = Pending { roles: &roles(false), run: &run, waiting: &run.waiting[0] };
        assert_eq!(short(pending.stop(&[1].into())), expected, "{story}");
    }
}
