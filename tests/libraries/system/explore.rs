//! `explore` passes the sound project in `tests/projects/planted`, and finds each bug that is planted in it, with no check in SQL.

use rig::{PATIENCE, Project};
use sagamesh_testkit::{ChildProcess, wait};
use serde_json::{Value, json};

use crate::suite::explored::{copy_of, set};
use crate::suite::language::skip_python_install;

/// Enough steps for the standstills and the first orders of the flow.
const SHORT: &str = "explore flow.jsonl --budget 150";

async fn planted(bugs: &str) -> Project {
    planted_without(bugs, &[]).await
}

/// The same, with some roles taken from its events.
async fn planted_without(bugs: &str, roles: &[&str]) -> Project {
    let project = copy_of("tests/projects/planted").await;
    roles.iter().for_each(|role| project.replace("events.py", &format!(", {role}=True"), ""));
    project.replace("mesh.toml", "\"none\"", &format!("{bugs:?}"));
    project.expect(0, "sync").await;
    project
}

/// Turns a name into nonsense, and back.
fn rot13(name: &str) -> String {
    let turn = |letter: u8| match letter.to_ascii_lowercase() {
        b'a'..=b'm' => letter + 13,
        b'n'..=b'z' => letter - 13,
        _ => letter,
    };
    name.bytes().map(turn).map(char::from).collect()
}

/// Applies [`rot13`] to those words of a text that are among `names`.
fn rename(text: &str, names: &[String]) -> String {
    let ends_word = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let is_name = |piece: &str| names.iter().any(|name| name == piece.trim_end_matches(ends_word));
    text.split_inclusive(ends_word).map(|piece| if is_name(piece) { rot13(piece) } else { piece.to_owned() }).collect()
}

/// The planted project with nonsense for the name of every event and column, and those new names.
async fn planted_in_nonsense(bugs: &str) -> (Project, Vec<String>) {
    let project = copy_of("tests/projects/planted").await;
    let mut events = Vec::new();
    for class in project.read("events.py").lines().filter_map(|line| line.strip_prefix("class ")?.split('(').next()) {
        let snake_case =
            class.chars().flat_map(|it| it.is_uppercase().then_some('_').into_iter().chain(it.to_lowercase()));
        events.extend([class.to_owned(), snake_case.skip(1).collect()]);
    }
    for file in ["events.py", "envs.py", "cloud.py", "explore.json", "flow.jsonl"] {
        project.write(file, &rename(&project.read(file), &events));
    }
    // The subscribers of a saga are named after their events.
    for name in events.iter().map(|event| event.replace('_', "-")) {
        project.write("flow.jsonl", &project.read("flow.jsonl").replace(&name, &rot13(&name)));
    }

    let schema = project.read("cloud.sql");
    let words = Vec::from_iter(schema.split([' ', '\n', '(', ',']).filter(|word| !word.is_empty()));
    let is_type = |word: &str| ["text", "integer", "timestamptz", "uuid", "double", "serial"].contains(&word);
    let columns = Vec::from_iter(words.windows(2).filter(|pair| is_type(pair[1])).map(|pair| pair[0].to_owned()));
    project.write("cloud.sql", &rename(&schema, &columns));
    // The statements are the texts between quotes.
    let mut pieces = Vec::from_iter(project.read("cloud.py").split('"').map(str::to_owned));
    pieces.iter_mut().skip(1).step_by(2).for_each(|statement| *statement = rename(statement, &columns));
    project.write("cloud.py", &pieces.join("\""));

    project.replace("mesh.toml", "\"none\"", &format!("{bugs:?}"));
    project.expect(0, "sync").await;
    (project, events.iter().chain(&columns).map(|name| rot13(name)).collect())
}

/// The state of each check and the findings, with the names in `nonsense` turned back.
fn verdicts(report: &Value, nonsense: &[String]) -> Vec<String> {
    let flow = &report["flows"][0];
    let states = report["checklist"].as_array().unwrap().iter().map(|it| json!([it["check"], it["state"]]));
    let findings = flow["findings"].as_array().unwrap().iter().map(|it| json!([it["problem"], it["remedy"]]));
    let all = states.chain(findings).chain([flow["orders"].clone(), flow["ignored_columns"].clone()]);
    all.map(|verdict| rename(&verdict.to_string(), nonsense)).collect()
}

/// The names of the checks in this state.
fn checks<'a>(report: &'a Value, state: &str) -> Vec<&'a str> {
    let entries = report["checklist"].as_array().unwrap().iter();
    entries.filter(|entry| entry["state"] == state).map(|entry| entry["check"].as_str().unwrap()).collect()
}

/// Its tables differ between orders in times, ids, a counter and a random number. A call's result is listed as its plain value.
#[tokio::test]
async fn a_sound_project_passes_every_check_without_a_waiver() {
    let report = planted("none").await.json(0, "explore flow.jsonl").await;
    assert_eq!(checks(&report, "not_needed"), ["sql", "races"], "{report:#}");
    assert_eq!(checks(&report, "made").len(), 12, "{report:#}");
    assert_eq!(report["flows"][0]["findings"], json!([]));
    assert_eq!(report["flows"][0]["ignored_columns"], json!(["cloud/invoice.nonce", "cloud/quota.changes"]));
    assert_eq!(report["events_not_reached"], json!([]));
}

#[tokio::test]
async fn wrong_amounts_a_late_deadline_and_an_endless_renewal_are_found_under_any_names_and_fail_a_thorough_project() {
    let bugs = "invoice,amount,deadline,renewal";
    let (renamed, nonsense) = planted_in_nonsense(bugs).await;
    set(&renamed, "thorough", json!(false));
    let of_renamed = renamed.json(0, "explore flow.jsonl").await;
    let project = planted(bugs).await;
    set(&project, "thorough", json!(false));
    let report = project.json(0, "explore flow.jsonl").await;
    assert_ne!(verdicts(&of_renamed, &[]), verdicts(&report, &[]));
    assert_eq!(verdicts(&of_renamed, &nonsense), verdicts(&report, &[]));
    let [invoice, amount, deadline, renewal] = &report["flows"][0]["findings"].as_array().unwrap()[..] else {
        panic!("{report:#}")
    };
    assert_eq!(checks(&report, "warned"), ["same_rows", "restored_rows", "deadlines", "renewals"]);
    // Four processors cost 2,000 cents. The team uses 10 before, and gets back one of the four.
    let mut cents = invoice["differences"][0]["values"].as_array().unwrap().clone();
    cents.sort_by_key(ToString::to_string);
    assert_eq!((&invoice["table"], cents), (&json!("cloud/invoice"), vec![json!("0"), json!("2000")]));
    assert_eq!(invoice["timelines"].as_array().unwrap().len(), 2);
    assert_eq!(amount["differences"], json!([{ "column": "used", "row": "team = \"web\"", "values": ["10", "13"] }]));
    assert_eq!(
        deadline["problem"],
        "ProvisioningExpired fires after EnvReady has ended its wait, and still leads to VmUnneeded"
    );
    assert_eq!(renewal["problem"], "LeaseDue fires after EnvDeleted, and still schedules the next round");

    project.replace("mesh.toml", ",renewal", "");
    set(&project, "thorough", json!(true));
    let scheduled = json!({ "envs.provisioning_expired": "known" });
    set(&project, "waive", json!({ "rows": { "cloud/invoice": "known" }, "scheduled": scheduled }));
    let printed = project.expect(1, SHORT).await.out;
    let failures = Vec::from_iter(printed.lines().filter(|line| line.starts_with("  ! ")));
    assert_eq!(failures, ["  ! the flow is wholly undone, and cloud/quota is not as it was"], "{printed}");
    assert!(printed.contains(r#"list "cloud/quota.used" under `waive.rows`"#), "{printed}");
    project.expect(0, "replay failed_order.jsonl").await;
}

/// The flow has no successful end, and here nothing marks where it rests.
#[tokio::test]
async fn an_order_that_hangs_is_found_by_those_that_do_not() {
    let project = planted_without("stall", &["rests"]).await;
    set(&project, "thorough", json!(false));
    let report = project.json(1, SHORT).await;
    assert_eq!(checks(&report, "failed"), ["stalls"]);
    let flow = &report["flows"][0];
    assert_eq!(flow["problems"][1], "another interleaving with the same requests and call results goes on to EnvReady");
    // The request, two deliveries to the cloud and three to the saga.
    assert_eq!(flow["timeline"].as_array().unwrap().len(), 6, "{flow:#}");
}

#[tokio::test]
async fn undos_in_the_wrong_sequence_break_a_stated_rule() {
    let printed = planted("sequence").await.expect(1, SHORT).await.out;
    assert!(
        printed.contains("! QuotaReleased comes before VmDeleted, and explore.json puts VmDeleted first"),
        "{printed}"
    );
    assert!(printed.find("publishes QuotaReleased") < printed.find("publishes VmDeleted"), "{printed}");
}

/// The write on another connection sets only a time, which no comparison of two interleavings counts.
#[tokio::test]
async fn a_write_that_outlives_a_rollback_fails_unless_its_column_is_waived() {
    let project = planted("connection").await;
    let report = project.json(1, SHORT).await;
    assert_eq!(checks(&report, "failed"), ["rollbacks"]);
    let problem = report["flows"][0]["problems"][0].as_str().unwrap();
    let expected = "cloud/reserve-quota fails on EnvRequested: a rollback leaves cloud/quota changed";
    assert!(problem.starts_with(expected), "{problem}");

    set(&project, "waive", json!({ "rows": { "cloud/quota.changed_at": "it notes each attempt" } }));
    assert!(checks(&project.json(0, SHORT).await, "made").contains(&"rollbacks"));

    project.replace("mesh.toml", "connection", "request");
    project.write("wish.sql", "create table wish (env text)");
    let printed = project.expect(1, &format!("{SHORT} --load envs=wish.sql")).await.out;
    assert!(printed.contains("envs/request-env fails on EnvRequested: a rollback leaves envs/wish"), "{printed}");
}

/// The sagas guide quotes this project.
#[tokio::test]
async fn a_signup_undoes_its_stages_in_reverse_and_waits_for_each_undo() {
    let project = copy_of("tests/projects/signup").await;
    project.expect(0, "sync").await;
    demo_requests_make_only_the_allowed_calls(&project).await;
    let report = project.json(0, "explore --strict").await;
    let made = checks(&report, "made");
    assert!(made.contains(&"before") && made.contains(&"undos"), "{report:#}");
    assert_eq!(report["events_not_reached"], json!([]));
}

/// Each call of the signup notes its name in a file. The first one is allowed, and the second is not. The request
/// that leads to them needs a table of `--load`.
async fn demo_requests_make_only_the_allowed_calls(project: &Project) {
    let settings = project.read("explore.json");
    let program = project.read("hosting.py");
    let noting = "    print(type(event).__name__, file=open('called', 'a'), flush=True)\n    return True";
    project.write("hosting.py", &program.replace("    return True", noting));
    set(project, "real_calls", json!(["hosting/register-domain"]));

    let signups = project.read("signups.py");
    let reading = "    tx.db.execute('table offer')\n    tx.publish(ev.SignupReceived";
    project.write("signups.py", &signups.replace("    tx.publish(ev.SignupReceived", reading));
    project.write("offers.sql", "create table offer ()");

    let refused = project.expect(2, "explore --load signups=offers.sql").await.err;
    assert!(refused.contains(r#""real_calls": ["hosting/create-mailboxes"]"#), "{refused}");
    assert_eq!(project.read("called"), "SignupReceived\n");

    project.write("explore.json", &settings);
    project.write("hosting.py", &program);
    project.write("signups.py", &signups);
}

#[tokio::test]
async fn a_skipped_check_is_listed_with_its_reason_and_fails_unless_it_is_waived() {
    let project = planted_without("none", &["entry"]).await;
    set(&project, "before", json!({}));
    let printed = project.expect(1, SHORT).await.out;
    let line = printed.lines().find(|line| line.starts_with("  ends ")).unwrap();
    assert!(line.contains("SKIPPED") && line.contains("no event that is marked `entry`"), "{printed}");
    assert!(printed.contains("checks skipped: ends, undos, stalls\n"), "{printed}");
    let line = printed.lines().find(|line| line.starts_with("  stalls ")).unwrap();
    assert!(line.contains("mark the event that it waits at as `rests`"), "{printed}");

    set(&project, "waive", json!({ "checks": { "ends": "a", "undos": "b", "stalls": "c" } }));
    assert_eq!(checks(&project.json(0, SHORT).await, "waived"), ["ends", "undos", "stalls"]);

    for (waivers, error) in [
        (json!({ "checks": { "stall": "" } }), "unknown variant `stall`"),
        (json!({ "scheduled": { "LeaseDue": "" } }), r#"`waive.scheduled` names "LeaseDue""#),
        (json!({ "rows": { "cloud/quota.free": "" } }), "the tables are cloud/invoice, cloud/journal, cloud/quota"),
    ] {
        set(&project, "waive", waivers);
        let refused = project.expect(2, SHORT).await.err;
        assert!(refused.contains(error), "{refused}");
    }
}

/// The whole search of the waiting list takes minutes, so this one ends after its standstills.
#[tokio::test]
async fn the_tickets_pass_with_a_webhook_an_approval_a_started_flow_and_a_refund_after_the_end() {
    let project = copy_of("examples/tickets").await;
    skip_python_install(&project).await;
    let report = project.json(0, "explore flows/refund.jsonl flows/waiting_list.jsonl --budget 300").await;
    assert_eq!((&report["thorough"], checks(&report, "skipped")), (&json!(true), vec![]), "{report:#}");
    assert_eq!(report["events_not_reached"], json!([]), "{report:#}");
    let [order, concert, waiting_list] = &report["flows"].as_array().unwrap()[..] else { panic!("{report:#}") };
    assert!(order["began"].is_null() && order["ended_by"].is_null(), "{order:#}");
    assert_eq!(concert["began"], "after the earlier flows");
    assert!(waiting_list["began"].as_str().unwrap().starts_with("together with flow "), "{waiting_list:#}");
}

/// So many rounds make a search that only the interrupt ends.
#[tokio::test]
async fn a_redirected_search_prints_its_progress_and_reports_after_an_interrupt() {
    let project = planted("renewal").await;
    let search = ChildProcess::spawn(project.program("explore flow.jsonl --rounds 400")).unwrap();
    let searching = wait::until("a line of progress", PATIENCE, || async {
        let log = search.log_tail(100);
        if log.contains(" s  exploring flow 1 of 1") { Ok(()) } else { Err(log) }
    });
    searching.await.unwrap();
    assert_eq!(search.shutdown(PATIENCE).await.code(), Some(3));
    let log = search.log_tail(100);
    assert!(log.contains("NOT ALL: ") && log.contains("an interrupt ended the search"), "{log}");
    assert!(log.contains("\nchecks\n") && log.contains("NOT PASSED"), "{log}");
}
