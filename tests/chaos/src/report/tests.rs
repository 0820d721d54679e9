//! Tests the report of a chaos suite.

use super::*;
use crate::generate;
use crate::outcome::{CheckStats, Tally};
use crate::schedule::Profile;

fn outcome(seed: u64, verdict: Verdict) -> Outcome {
    Outcome {
        schedule: generate::random(seed, Profile::Small),
        verdict,
        servers: String::new(),
        fired: Vec::new(),
        looked: vec![CheckStats { check: "money".to_owned(), items: 7, violations: 0 }],
        tally: Tally { points: coverage::all().map(str::to_owned).collect(), ..Tally::default() },
        recovery_millis: Some(seed * 100),
        took_millis: 1,
        kept: None,
        smallest: None,
    }
}

fn code(verdicts: Vec<Verdict>, required: Required) -> u8 {
    let outcomes: Vec<Outcome> = (1..).zip(verdicts).map(|(seed, verdict)| outcome(seed, verdict)).collect();
    Report::of("random".to_owned(), &outcomes, required).exit_code
}

#[test]
fn the_worst_run_decides_the_exit_code() {
    let broken = Verdict::Broken("b".to_owned());
    let not_quiet = Verdict::NotQuiet("n".to_owned());
    let harness = Verdict::Harness("h".to_owned());
    assert_eq!(code(vec![Verdict::Passed, Verdict::Passed], Required::All), 0);
    assert_eq!(code(vec![harness.clone(), not_quiet.clone(), broken, Verdict::Passed], Required::All), 1);
    assert_eq!(code(vec![harness.clone(), not_quiet], Required::All), 4);
    let not_struck = Verdict::NotStruck("s".to_owned());
    assert_eq!(code(vec![not_struck.clone(), harness, Verdict::Passed], Required::All), 8);
    assert_eq!(code(vec![Verdict::Passed, not_struck], Required::Nothing), 9);
    assert_eq!(code(Vec::new(), Required::Nothing), 9);
}

#[test]
fn a_missed_fail_point_fails_a_full_suite_but_not_a_partial_one() {
    let mut one = outcome(1, Verdict::Passed);
    one.tally.points.remove("relay.mid_batch");
    let outcomes = [one];
    let part = Report::of("random".to_owned(), &outcomes, Required::Nothing);
    assert_eq!((part.exit_code, part.points_missed), (0, vec!["relay.mid_batch"]));
    assert_eq!(Report::of("sweep".to_owned(), &outcomes, Required::All).exit_code, 9);
}

#[test]
fn random_schedules_need_not_reach_the_redrive_fail_point() {
    let without = |point| {
        let mut one = outcome(1, Verdict::Passed);
        one.tally.points.remove(point);
        [Required::Anywhere, Required::All]
            .map(|required| Report::of(String::new(), &[one.clone()], required).exit_code)
    };
    assert_eq!((without("redrive.after_requeue"), without("relay.mid_batch")), ([0, 9], [9, 9]));
}

#[test]
fn checked_items_are_summed_by_check() {
    let outcomes = [1, 2].map(|seed| outcome(seed, Verdict::Passed));
    let report = Report::of("random".to_owned(), &outcomes, Required::All);
    assert_eq!(report.invariants, BTreeMap::from([("money", 14)]));
    assert_eq!((report.recovery_millis_p50, report.recovery_millis_p99), (Some(100), Some(200)));
}

#[test]
fn reports_name_the_failure_and_the_page_escapes_html() {
    let outcomes = [outcome(1, Verdict::Broken("<b>lost</b>".to_owned()))];
    let report = Report::of("random --seeds 1..2".to_owned(), &outcomes, Required::Nothing);
    let page = page::render(&report);
    assert!(page.contains("&lt;b&gt;lost&lt;/b&gt;") && !page.contains("<b>lost"), "{page}");
    let details = failure(&outcomes[0]);
    assert!(details.contains("(seed 1): BROKEN\n    <b>lost</b>"), "{details}");
    assert!(report.summary().contains("BROKEN random 1"), "{}", report.summary());
}
