//! A provider's outage that ends in a compensation.

use serde_json::json;

use super::{Incident, Language};

const WARNING: &str = "warning: while the call of probe/ask-bank keeps failing, it blocks the deadline Expired";

/// The call's back-off is an hour, so only its time limit can end it.
#[tokio::test]
async fn a_call_gives_up_in_time_and_explore_warns_of_one_that_cannot() {
    let incident = Incident::start(Language::Python, "giving_up.py", "").await;
    for id in ["down", "up"] {
        incident.post("/orders", json!({ "id": id, "payer": "Zoë Smith" })).await;
    }
    incident.until_published("down", "placed abandoned cancelled").await;
    incident.until_published("up", "placed approved confirmed").await;
    incident.capture("down").await;
    incident.replay(0).await;

    let project = &incident.probe.project;
    let captured = project.read("flow.jsonl");
    assert_eq!(captured.matches("ce-gaveup").count(), 1, "the cancellation does not inherit it: {captured}");
    assert!(!captured.contains("Smith"), "the error has pseudonyms, also in that header: {captured}");

    project.expect(0, "capture up --output up.jsonl").await;
    project.write("explore.json", r#"{"thorough": false}"#);
    let explored = project.expect(0, "explore up.jsonl --strict").await.out;
    assert!(!explored.contains("keeps failing") && !explored.contains("no interleaving reached"), "{explored}");

    project.replace(&incident.source, ", give_up=abandon, give_up_after=timedelta(seconds=2)", "");
    project.expect(0, "sync").await;
    let explored = project.expect(0, "explore up.jsonl --strict").await.out;
    assert!(explored.contains(WARNING), "{explored}");

    // The program takes the real database from its own settings, and so would its migration tool.
    let real = format!("replay_env = {{ OWN_URL = {:?} }}", incident.probe.database());
    let describe = r#"describe = ["sh", "-c", 'MESH_DATABASE_URL=$OWN_URL exec "$@"', "sh", "#;
    project.replace("mesh.toml", "describe = [", describe);
    project.replace("mesh.toml", "migrate = [", r#"migrate = ["touch", "migrated"] # "#);
    project.write("mesh.toml", &(project.read("mesh.toml") + &real));
    let refused = project.run("replay up.jsonl").await.printed();
    assert!(refused.contains("this is a sandbox, but the program is connected to the database probe:"), "{refused}");
    assert!(!project.root.join("library/migrated").exists());
}
