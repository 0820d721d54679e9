//! Tests the reading of `mesh.toml`.

use std::fs;

use crate::*;

const TRAVEL: &str = r#"[project]
name = "travel"

[services.trips]
port = 8081

[services.audit]
command = ["python3", "audit.py"]
database = false
env = { AUDIT_FILE = "{data}/audit.log" }
"#;

fn load(text: &(impl AsRef<[u8]> + ?Sized)) -> (tempfile::TempDir, anyhow::Result<Project>) {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(FILE), text).unwrap();
    let project = Project::load(folder.path());
    (folder, project)
}

#[test]
fn a_project_loads_with_defaults_in_any_encoding_and_line_ending() {
    let windows = format!("\u{feff}{}", TRAVEL.replace('\n', "\r\n"));
    let utf_16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for text in [TRAVEL.into(), TRAVEL.replace('\n', "\r").into(), windows.into(), utf_16] {
        let (folder, project) = load(&text);
        let root = folder.path().canonicalize().unwrap();
        let project = project.unwrap();
        assert_eq!((&project.contracts, &project.nats), (&root.join("contracts"), &root.join("nats")));
        let trips = project.service("trips").unwrap();
        let audit = project.service("audit").unwrap();
        assert_eq!((&trips.program, trips.port, trips.database), (&Program::Cargo("trips".into()), Some(8081), true));
        assert!(!audit.database);
        let env = audit.dev_environment(Path::new("/run")).unwrap();
        assert!(env.contains(&("AUDIT_FILE".into(), "/run/audit.log".into())));
    }
}

#[test]
fn an_error_in_mesh_toml_names_its_line_and_remedy() {
    let cases = [
        ("port =", "prot =", "mesh.toml:5: unknown key `prot`; did you mean `port`?"),
        ("[services.trips]", "[service.trips]", "mesh.toml:4: unknown key `service`; did you mean `services`?"),
        ("8081", "\"8081\"", "mesh.toml:5: invalid type: string"),
        ("services.trips", "services.Trips", "mesh.toml:4: \"Trips\" cannot name a service: begin with"),
        ("[\"python3\", \"audit.py\"]", "[]", "mesh.toml:8: name the program first"),
        ("database = false", "bin = \"audit\"", "mesh.toml:9: a service has `bin` or `command`: remove one"),
        (
            "database = false",
            "database = false\nrelay = true",
            "mesh.toml:10: `relay` goes with `command` and a database",
        ),
        ("database = false", "describe = ['a']", "mesh.toml:9: `describe` needs `subscribers`"),
        ("database = false", "types = 'a.ts'", "mesh.toml:9: `types` goes with `describe`"),
        (
            "database = false",
            "describe = ['a']\nsubscribers = 's'\ntypes = 'a.js'",
            "mesh.toml:11: `types` names a file",
        ),
        ("port = 8081", "relay = true", "mesh.toml:5: `relay` goes with `command`"),
        ("AUDIT_FILE", "MESH_NATS_URL", "mesh.toml:10: meshctl sets MESH_NATS_URL for each service"),
        ("name = \"travel\"", "", "mesh.toml:1: missing key `name`"),
    ];
    for (right, wrong, expected) in cases {
        let error = load(&TRAVEL.replace(right, wrong)).1.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert!(matches!(error.downcast_ref(), Some(Failure::Usage(_))));
    }
}

#[test]
fn an_empty_nats_folder_gets_default_streams_and_users() {
    let (_folder, project) = load(TRAVEL);
    let declaration = project.unwrap().declaration().unwrap();
    assert_eq!(declaration.stream_name(), "EVT");
    assert_eq!(declaration.side_streams.keys().collect::<Vec<_>>(), ["OPS"]);
    let users: Vec<&str> = declaration.users.iter().map(|user| user.name.as_str()).collect();
    assert_eq!(users, ["audit", "trips", "operator"]);
}

#[test]
fn only_a_listed_service_can_be_left_out() {
    let project = load(TRAVEL).1.unwrap();
    assert_eq!(project.clone().without(&["audit".into()]).unwrap().services.len(), 1);
    let error = project.without(&["mailer".into()]).unwrap_err();
    assert_eq!(error.to_string(), "travel has no service `mailer`; its services are audit, trips");
}

#[test]
fn a_wrong_encoding_is_reported() {
    let latin_1 = load(b"[project]\n# Z\xfcrich\n").1.unwrap_err().to_string();
    assert!(latin_1.ends_with("mesh.toml:2: the text is not UTF-8: save the file as UTF-8"), "{latin_1}");
    let unmarked = load(b"#\0\n\0").1.unwrap_err().to_string();
    assert!(unmarked.ends_with("save the file as UTF-8"), "{unmarked}");
}

#[test]
fn a_bucket_belongs_to_the_service_with_the_longest_matching_name() {
    let services = ["history", "order_history"];
    assert_eq!(permissions::bucket_owner("inbox_order_history", services), Some("order_history"));
    assert_eq!(permissions::bucket_owner("inbox_history", services), Some("history"));
    assert_eq!(permissions::bucket_owner("inbox_prehistory", services), None);
}

#[test]
fn a_demo_step_is_a_request_or_another_teams_event() {
    for (keys, problem) in [
        ("service = 'trips'", ":11: missing key `path`"),
        ("event = 'shop.placed'\npath = '/'", ":11: a step with `event` sends no request"),
        ("event = 'trips.booked'", ":13: `event` is for another team's event"),
    ] {
        let error = load(&format!("{TRAVEL}[[demo.requests]]\ntitle = 't'\n{keys}")).1.unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn an_added_project_replaces_the_demo_steps_that_stood_in_for_it() {
    let steps = "demo.requests = [{ title = 'a', event = 'shop.placed' }, { title = 'b', event = 'bank.charged' }]";
    let (_folder, travel) = load(&format!("{steps}\n{TRAVEL}"));
    let text =
        "project.name = 'shop'\nservices.shop = {}\ndemo.requests = [{ title = 'c', service = 'shop', path = '/' }]";
    let (shop, _) = load(text);
    let both = travel.unwrap().with(&[shop.path().to_owned(), shop.path().to_owned()]).unwrap();
    assert_eq!(Vec::from_iter(both.demo.requests.iter().map(|step| step.title.as_str())), ["c", "b"]);
    assert_eq!(Vec::from_iter(both.service_names()), ["audit", "shop", "trips"]);
    assert_eq!(Vec::from_iter(both.alone().service_names()), ["audit", "trips"]);

    let (copy, _) = load(text);
    let error = both.with(&[copy.path().to_owned()]).unwrap_err().to_string();
    assert!(error.contains("already has a service `shop`"), "{error}");
}
