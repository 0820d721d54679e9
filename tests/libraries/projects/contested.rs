//! `explore --races` lets the flows of `tests/projects/contested` compete. It passes the sound project, and finds each planted bug.

use serde_json::{Value, json};

use crate::suite::explored::{copy_of, set};

/// The columns in which the booking's undo leaves something behind, each with whether that is certain to be wrong.
fn left_behind(report: &Value) -> Value {
    let findings = report["flows"][4]["findings"].as_array().unwrap().iter();
    let is_certain = |finding: &Value| !finding["problem"].as_str().unwrap().starts_with("cannot tell");
    findings.map(|finding| json!([finding["differences"][0]["column"], is_certain(finding)])).collect()
}

/// Among its interleavings are a late refusal, and a guest who is refused because of a reservation that is then cancelled.
#[tokio::test]
async fn flows_that_reserve_or_check_again_pass_and_a_tally_gets_a_warning() {
    let project = copy_of("tests/projects/contested").await;
    project.expect(0, "sync").await;
    let report = project.json(0, "explore --races --strict").await;
    let flows = &report["races"]["flows"];
    for table in ["desk/mug", "desk/pen", "desk/cap", "desk/seat", "desk/hotel", "desk/ticket"] {
        assert!(flows["shared_tables"].as_array().unwrap().contains(&json!(table)), "{flows:#}");
    }
    assert_eq!((&flows["switches_max"], &flows["not_followed"]), (&json!(3), &json!([])), "{flows:#}");
    assert_eq!(left_behind(&report), json!([["used", false]]), "{report:#}");
    let remedy = report["flows"][4]["findings"][0]["remedy"].as_str().unwrap();
    assert!(remedy.contains(r#""compare": ["desk/garage.used"]"#), "{remedy}");
}

#[tokio::test]
async fn an_oversell_a_lost_update_and_a_stale_undo_are_found_and_the_first_replays() {
    let project = copy_of("tests/projects/contested").await;
    project.replace("mesh.toml", "\"none\"", "\"all\"");
    set(&project, "thorough", json!(false));
    set(&project, "compare", json!(["desk/garage.used"]));
    project.expect(0, "sync").await;
    let report = project.json(1, "explore --races").await;
    assert_eq!(report["races"]["failed"], json!([]), "{report:#}");
    let failed = report["races"]["flows"]["failed"].as_array().unwrap();
    let found =
        Value::from_iter(failed.iter().map(|it| json!([it["flows"][0]["key"], it["fault"], it["after_copies"]])));
    // There are 40 mugs, one pen, three caps and three seats.
    let expected = json!([
        ["ada", "oversell", 39],
        ["bob", "oversell", 0],
        ["cyd", "lost_update", 0],
        ["cyd", "oversell", 2],
        ["dan", "oversell", 2],
        ["eve", "stale_undo", 0],
        ["fay", "oversell", 0]
    ]);
    assert_eq!(found, expected, "{report:#}");
    assert_eq!(failed[6]["lowered"], "desk/hall.size = 1");
    let sides = Value::from_iter(failed[0]["timeline"].as_array().unwrap().iter().map(|line| line["flow"].clone()));
    assert_eq!(sides, json!([0, 0, 1, 1, 1, 0]));

    // The day counts as a date, `used` by its declaration, and `version` by its limit.
    assert_eq!(left_behind(&report), json!([["updated_at", true], ["used", true]]), "{report:#}");
    assert_eq!(report["flows"][4]["findings"][1]["differences"][1]["column"], "version");

    // With more than one mug left, the last step would succeed, and the replay would differ.
    project.expect(0, "replay failed_order.jsonl").await;
}
