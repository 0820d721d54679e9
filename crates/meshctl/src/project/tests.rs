use std::fs;

use super::*;

const TRAVEL: &str = r#"[project]
name = "travel"

[services.trips]
port = 8081

[services.audit]
command = ["python3", "audit.py"]
database = false
env = { AUDIT_FILE = "{data}/audit.log" }
"#;

fn load(text: &str) -> (tempfile::TempDir, anyhow::Result<Project>) {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join(FILE), text).unwrap();
    let project = Project::load(folder.path());
    (folder, project)
}

#[test]
fn a_project_has_defaults_however_its_file_was_saved() {
    for text in [TRAVEL.to_owned(), format!("\u{feff}{}", TRAVEL.replace('\n', "\r\n"))] {
        let (folder, project) = load(&text);
        let (root, project) = (folder.path().canonicalize().unwrap(), project.unwrap());
        assert_eq!((&project.contracts, &project.nats), (&root.join("contracts"), &root.join("nats")));
        let (trips, audit) = (project.service("trips").unwrap(), project.service("audit").unwrap());
        assert_eq!((&trips.program, trips.port, trips.database), (&Program::Cargo("trips".into()), Some(8081), true));
        assert!(!audit.database);
        let env = audit.dev_environment(Path::new("/run")).unwrap();
        assert!(env.contains(&("AUDIT_FILE".into(), "/run/audit.log".into())));
    }
}

#[test]
fn a_mistake_is_named_with_its_line_and_its_remedy() {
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
fn an_empty_nats_folder_gets_the_default_streams_and_a_user_for_everybody() {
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
