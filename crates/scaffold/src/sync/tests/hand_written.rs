//! Tests `sync` and `check` on a service whose schemas and `subscribers.toml` are written by hand.

use project::contracts::files::ContractFiles;

use super::*;
use crate::contracts::check::{references, unsynced};

const FIRST: &str = "contracts/schemas/notes.filed/v1/r1.schema.json";
const SECOND: &str = "contracts/schemas/notes.filed/v1/r2.schema.json";
const TOML: &str = "subscribers.toml";

const SCHEMA: &str = r#"{
  "$id": "urn:mesh:schema:notes.filed:1:1",
  "description": "A note was filed.",
  "type": "object",
  "properties": {
    "id": { "description": "The note.", "type": "string", "format": "uuid" },
    "email": { "description": "Who filed it.", "type": "string", "pattern": "^.+@.+$" }
  },
  "required": ["id"],
  "x-event": {
    "type": "notes.filed.v1", "publisher": "notes", "key": "id",
    "outcome": ["entry", "end"],
    "personal": ["email"]
  }
}
"#;

const SUBSCRIBERS: &str = r#"[subscribers.read]
event = "notes.filed.v1"
url = "/read"

[publishers]
file = ["notes.filed.v1"]

[[flows]]
name = "note"
entry = "notes.filed"
terminal = ["notes.filed"]
steps = [{ after = "notes.filed", expect = ["notes.filed"], within_seconds = 9, owner = "notes" }]
"#;

struct Notes(Travel);

impl Notes {
    fn unsynced() -> Self {
        let notes = Travel { folder: tempfile::tempdir().unwrap(), code: Value::Null };
        fs::create_dir_all(notes.folder.path().join(FIRST).parent().unwrap()).unwrap();
        let service = "[services.notes]\ncommand = [\"notes\"]\nsubscribers = \"subscribers.toml\"\n";
        notes.write("mesh.toml", &format!("[project]\nname = \"notebook\"\n{service}"));
        notes.write(FIRST, SCHEMA);
        notes.write(TOML, SUBSCRIBERS);
        Self(notes)
    }

    fn synced() -> Self {
        let notes = Self::unsynced();
        notes.sync().unwrap();
        notes
    }

    fn project(&self) -> Project {
        Project::load(self.0.folder.path()).unwrap()
    }

    fn run(&self, options: &SyncFiles) -> Result<usize, String> {
        let project = self.project();
        let report = sidecar::describe_all(&project).and_then(|services| options.with(&project, &services));
        report.map(|report| report.changed()).map_err(|error| error.to_string())
    }

    fn sync(&self) -> Result<usize, String> {
        self.run(&SyncFiles::default())
    }

    fn redraft(&self) -> Result<usize, String> {
        self.run(&SyncFiles { redraft: vec!["notes.filed".to_owned()], ..SyncFiles::default() })
    }
}

#[test]
fn a_mistake_is_named_with_its_line_before_anything_is_locked() {
    for (file, right, wrong, expected) in [
        (
            FIRST,
            r#"["email"]"#,
            r#"["e_mail"]"#,
            "line 13: x-event.personal names `e_mail`, which is no field: did you mean `email`?",
        ),
        (FIRST, r#"["email"]"#, r#""email""#, "line 13: write x-event.personal as a list"),
        (FIRST, "personal", "personnal", "line 13: x-event has no key `personnal`: did you mean `personal`?"),
        (FIRST, r#""end""#, r#""End""#, "line 12: `End` is no outcome: did you mean `end`?"),
        (FIRST, r#""outcome": ["entry", "end"],"#, "", "line 10: x-event needs an `outcome`"),
        (FIRST, r#""key": "id""#, r#""key": "Id""#, "line 11: the key \"Id\" is not a required field"),
        (
            FIRST,
            r#""key": "id""#,
            r#""key": "id", "undone_by": "notes.lost""#,
            "line 11: x-event.undone_by names `notes.lost`",
        ),
        (
            FIRST,
            r#"["id"]"#,
            r#"["id", "emial"]"#,
            "line 9: `emial` is required, and is not in `properties`: did you mean `email`?",
        ),
        (
            FIRST,
            "pattern",
            "Pattern",
            "line 7: body.email: `Pattern` is not allowed in an event's schema: did you mean `pattern`?",
        ),
        (FIRST, r#""object""#, r#""Object""#, "line 1: body: `Object` is no type: did you mean `object`?"),
        (FIRST, r#""uuid""#, r#""UUID""#, "line 6: `UUID` is no format: did you mean `uuid`?"),
        (
            FIRST,
            r#""required""#,
            r#""additionalProperties": false, "required""#,
            "line 9: body: `additionalProperties` is not allowed",
        ),
        (FIRST, ":1:1", ":1:2", "line 2: $id is \"urn:mesh:schema:notes.filed:1:2\": set it to"),
        (
            TOML,
            "event = \"notes.filed",
            "event = \"notes.filled",
            "toml:2: there is no event `notes.filled.v1`: did you mean `notes.filed.v1`?",
        ),
        (
            TOML,
            "after = \"notes.filed",
            "after = \"notes.fild",
            "toml:12: there is no event `notes.fild`: did you mean `notes.filed`?",
        ),
        (
            TOML,
            "owner = \"notes",
            "owner = \"nots",
            "toml:12: `nots` publishes no event of this step: did you mean `notes`?",
        ),
    ] {
        let notes = Notes::unsynced();
        notes.0.write(file, &if file == FIRST { SCHEMA } else { SUBSCRIBERS }.replace(right, wrong));
        let refusal = notes.sync().unwrap_err();
        assert!(refusal.contains(expected) && refusal.contains(file), "{wrong}: {refusal}");
        assert_eq!(notes.0.files().len(), 1, "{wrong}");
    }
}

#[test]
fn a_mistake_in_another_file_is_refused_with_a_suggestion() {
    for (file, text, expected) in [
        ("contracts/personal.json", "{\n\"feilds\": [] }", "line 2: unknown key `feilds`; did you mean `fields`?"),
        (
            "contracts/personal.json",
            "{ \"fields\": [\n\"e_mail\"] }",
            "line 2: no event has a field `e_mail`: did you mean `email`?",
        ),
        ("contracts/personnal.json", "{}", "contracts/personal.json"),
        ("contracts/flows.json", "[{ \"nam\": 1 }]", "line 1: unknown key `nam`; did you mean `name`?"),
    ] {
        let notes = Notes::unsynced();
        notes.0.write(FIRST, &SCHEMA.replace(r#"["email"]"#, "[]"));
        notes.0.write(file, text);
        let refusal = notes.sync().unwrap_err();
        assert!(refusal.contains(expected), "{text}: {refusal}");
    }
    let notes = Notes::synced();
    notes.0.write("nats/streams.json", "{}");
    assert!(notes.project().declaration().unwrap_err().to_string().ends_with("nats/stream.json"));
}

#[test]
fn a_released_file_changes_only_by_a_redraft_which_keeps_it_as_written() {
    let notes = Notes::synced();
    assert_eq!(notes.0.json("contracts/personal.json"), json!({ "fields": ["email"] }));
    let edited = SCHEMA.replace(r#"["id"]"#, r#"["id", "email"]"#);
    notes.0.write(FIRST, &edited);
    for check in [true, false] {
        let refusal = notes.run(&SyncFiles { check, ..SyncFiles::default() }).unwrap_err();
        assert!(
            refusal.contains("this released file was edited") && refusal.contains("as r2.schema.json"),
            "{refusal}"
        );
    }

    notes.0.write(FIRST, SCHEMA);
    notes.0.write(SECOND, &edited.replace(":1:1", ":1:2"));
    for refusal in [notes.sync().unwrap_err(), notes.redraft().unwrap_err()] {
        assert!(refusal.contains("body.email was optional and is required") && !refusal.contains("#["), "{refusal}");
        assert!(refusal.contains("notes.filed/v2/r1.schema.json") && refusal.contains("delete the later"), "{refusal}");
    }

    fs::remove_file(notes.0.folder.path().join(SECOND)).unwrap();
    notes.0.write(FIRST, &edited);
    notes.redraft().unwrap();
    assert_eq!(fs::read_to_string(notes.0.folder.path().join(FIRST)).unwrap(), edited);
    assert_eq!(notes.sync(), Ok(0));
}

#[test]
fn a_schema_is_the_same_release_however_it_is_saved() {
    let windows = format!("\u{feff}{}", SCHEMA.replace('\n', "\r\n"));
    let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let notes = Notes::unsynced();
    notes.0.write(FIRST, &windows);
    notes.sync().unwrap();
    for saved in [SCHEMA.into(), utf_16] {
        fs::write(notes.0.folder.path().join(FIRST), saved).unwrap();
        assert_eq!(notes.sync(), Ok(0));
    }
}

#[test]
fn a_waived_rule_does_not_stop_a_release() {
    let notes = Notes::unsynced();
    notes.0.write(FIRST, &SCHEMA.replace(r#""pattern": "^.+@.+$""#, r#""default": "nobody""#));
    fs::create_dir(notes.0.folder.path().join("contracts/waivers")).unwrap();
    let waiver = "rule: house-rule\nsubject: notes.filed/v1/r1.schema.json\nexpires: 9999-01-01\n";
    notes.0.write("contracts/waivers/email.md", waiver);
    notes.sync().unwrap();
}

#[test]
fn the_values_for_helm_carry_the_schemas_to_the_sidecar() {
    let notes = Notes::synced();
    let values = fs::read_to_string(notes.0.folder.path().join("helm/values/notes.yaml")).unwrap();
    let block = values.lines().skip_while(|line| !line.ends_with("subscribers: |")).skip(1);
    let text: Vec<&str> = block.take_while(|line| line.is_empty() || line.starts_with("    ")).collect();
    let declared = ::sidecar::subscribers::Subscribers::parse(text.join("\n").as_bytes(), "values", "notes").unwrap();
    let fields =
        json!({ "id": { "type": "string", "format": "uuid" }, "email": { "type": "string", "pattern": "^.+@.+$" } });
    let expected = json!({ "type": "object", "required": ["id"], "properties": fields });
    assert_eq!(Vec::from_iter(declared.schemas.into_values()), [expected]);
}

#[test]
fn the_contract_check_finds_an_unsynced_service_and_a_misspelt_need() {
    let notes = Notes::synced();
    let found = || {
        let project = notes.project();
        let files = ContractFiles::read("notes", &notes.project().contracts).unwrap();
        let folder = ContractFolder::of(&files).unwrap();
        let findings =
            [unsynced::check(&project, &folder.catalogue).unwrap(), references::needs(&files, &folder)].concat();
        Vec::from_iter(findings.into_iter().map(|finding| (finding.is_error(), finding.rule, finding.subject)))
    };
    assert_eq!(found(), []);
    notes.0.write(TOML, &SUBSCRIBERS.replace("subscribers.read", "subscribers.index"));
    let file = fs::read_to_string(notes.0.folder.path().join("mesh.toml")).unwrap();
    notes.0.write("mesh.toml", &(file + "[services.audit]\ncommand = [\"audit\"]\n[services.trips]\n"));
    let need = "needs/notes/notes.filed.v1.schema.json";
    notes.0.write(&format!("contracts/{need}"), r#"{ "type": "object", "x-header": ["ce-id"] }"#);
    let expected = [
        (false, "unsynced", "audit"),
        (true, "unsynced", "notes"),
        (true, "unsynced", "trips"),
        (true, "unknown-key", need),
    ];
    assert_eq!(found(), expected.map(|(is_error, rule, subject)| (is_error, rule, subject.to_owned())));
}

#[test]
fn an_event_that_only_operators_publish_is_released_and_allowed() {
    let notes = Notes::unsynced();
    let offer = |key: &str| format!("[roles]\noffered = [{{ event = \"notes.filed.v1\", key = \"{key}\" }}]\n");
    notes.0.write(TOML, &offer("email"));
    assert!(notes.sync().unwrap_err().ends_with("has another key than its offer: set `key = \"id\"`"));

    notes.0.write(TOML, &offer("id"));
    notes.sync().unwrap();
    assert_eq!(notes.0.json("contracts/roles.json"), json!({ "offered": ["notes.filed"] }));
    let actions = json!([{ "name": "operator-act", "emits": ["notes.filed"] }]);
    assert_eq!(notes.0.json("contracts/catalogue/notes.json")["actions"], actions);
    assert!(notes.0.json("contracts/schemas/lock.json")["notes.filed/v1/r1.schema.json"].is_string());
    assert_eq!(notes.0.json("nats/users.json")["users"][0]["permissions"]["publish"]["allow"][0], "evt.notes.>");
}
