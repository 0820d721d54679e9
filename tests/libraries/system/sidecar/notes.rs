//! The hand-written files of `notes`, a service without a library.

use rig::Project;
use serde_json::json;

const PROJECT: &str = r#"[project]
name = "polyglot"

[services.notes]
directory = "apps/notes"
subscribers = "subscribers.toml"
command = ["notes"]
"#;

const SUBSCRIBERS: &str = r#"[subscribers.take-note]
event = "notes.note_requested.v1"
url = "/events/take-note"
publishes = ["notes.note_taken.v1"]

[publishers]
request-note = ["notes.note_requested.v1"]

[[flows]]
name = "notes"
entry = "notes.note_requested"
terminal = ["notes.note_taken"]
steps = [{ after = "notes.note_requested", expect = ["notes.note_taken"], within_seconds = 30, owner = "notes" }]
"#;

/// Writes and syncs them.
pub(super) async fn write(project: &Project) {
    project.write("mesh.toml", PROJECT);
    project.write("apps/notes/subscribers.toml", SUBSCRIBERS);
    for (event, outcome) in [("notes.note_requested", "entry"), ("notes.note_taken", "end")] {
        let key = json!({ "description": "What the note is about.", "type": "string", "pattern": "^[!#$&-~]{1,128}$" });
        let schema = json!({
            "$id": format!("urn:mesh:schema:{event}:1:1"),
            "description": "A step of a note.", "type": "object", "properties": { "key": key }, "required": ["key"],
            "x-event": { "type": format!("{event}.v1"), "publisher": "notes", "key": "key", "outcome": [outcome] },
        });
        project.write(&format!("contracts/schemas/{event}/v1/r1.schema.json"), &format!("{schema:#}\n"));
    }
    project.expect(0, "sync").await;
}
