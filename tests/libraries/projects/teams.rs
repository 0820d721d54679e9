//! Follows `docs/guides/teams.md` on three repositories, from the page itself, with a team's read-only key.
//!
//! In a `console` block, a line `FOLDER$ COMMAND` is run, and has to print the lines below it. It has to succeed, unless its comment
//! says otherwise. `teams/by_hand.sh` makes the edits that the page leaves to its reader.

use std::fs;
use std::os::unix::fs::symlink;

use project::nats::{Permissions, User};
use project::permissions::user;
use rig::travel::OPERATOR;
use rig::{Dev, Project, checkout};
use sagamesh_testkit::{Nats, NatsOptions};
use sandbox::users::nats_users;
use serde_json::Value;

use crate::MESHCTL;
use crate::suite::language::{empty_project, succeeds};

const BY_HAND: &str = "tests/libraries/projects/teams/by_hand.sh";
const READ_ONLY: &str = "reports-read-only";
const BUILD: &str = "1.4.0-rc.1";

/// The folder with the repositories.
struct Laptop(Project);

#[tokio::test]
async fn the_guide_for_several_teams_works_as_written() {
    let users = [user("operator", OPERATOR.map(String::from).into(), vec![">".into()]), read_only_user().await];
    let nats = Nats::start(NatsOptions::new().users(nats_users(&users))).await.unwrap();
    let laptop = Laptop::new(&nats).await;
    // The page starts this run.
    let _dev = Dev::new(&laptop.0);

    let page = fs::read_to_string(checkout("docs/guides/teams.md")).unwrap();
    let blocks = page.split("```").filter_map(|part| part.strip_prefix("console\n"));
    let mut printed = String::new();
    for line in blocks.flat_map(str::lines) {
        if line.contains("$ meshctl dev stop") {
            laptop.a_capture_names_the_build_of_the_program().await;
        }
        if line.contains("$ meshctl") {
            printed = laptop.enter(line).await;
        } else {
            assert!(squeezed(&printed).contains(&squeezed(line)), "no `{line}` in:\n{printed}");
        }
    }

    assert!(laptop.0.read("shop/contracts/retired.json").contains("shop.listed.v1"));
    let changes = succeeds(&laptop.0, &laptop.0.root.join("bank"), "git diff").await;
    assert_eq!(changes, "", "`--with` changes no tracked file");
}

/// The user that `secrets admit` issues for the project `reports`.
async fn read_only_user() -> User {
    let platform = Project::without_cargo();
    platform.write("mesh.toml", "[project]\nname = \"platform\"\n");
    platform.write("reports/mesh.toml", "[project]\nname = \"reports\"\n");
    platform.expect(0, "secrets create keys --namespace mesh").await;
    platform.expect(0, "secrets admit keys --project reports --namespace reports").await;
    let admitted: Value = platform.read("keys/mesh.json").parse().unwrap();
    let found = admitted["users"].as_array().unwrap().iter().find(|it| it["name"] == READ_ONLY).unwrap();
    let permissions: Permissions = serde_json::from_value(found["permissions"].clone()).unwrap();
    user(READ_ONLY, permissions.publish.allow, permissions.subscribe.allow)
}

impl Laptop {
    async fn new(nats: &Nats) -> Self {
        let mut project = empty_project().await;
        project.root = project.home.path().to_owned();
        symlink(MESHCTL, project.root.join("bin/meshctl")).unwrap();
        symlink(nats.creds_file("operator").unwrap(), project.root.join("operator.nk")).unwrap();
        project.variables.extend([
            ("MESH_NATS_URL", nats.url().into()),
            ("MESH_NATS_CREDS", nats.creds_file(READ_ONLY).unwrap().into()),
            ("SAGAMESH_BUILD", BUILD.into()),
        ]);
        Self(project)
    }

    /// Runs a line of the page, and returns what it has printed.
    async fn enter(&self, line: &str) -> String {
        let mut by_hand = self.0.command("sh");
        by_hand.arg(checkout(BY_HAND)).arg(line);
        rig::expect(0, by_hand).await;

        let (folder, command) = line.split_once("$ ").unwrap();
        // The first sync would install the packages that the test already has.
        let command = command.replace("meshctl init", "meshctl init --no-sync");
        let mut shell = self.0.command("sh");
        shell.arg("-c").arg(command).current_dir(self.0.root.join(folder.trim_start_matches('~')));
        rig::expect(line.ends_with("# exits with 1").into(), shell).await.printed()
    }

    async fn a_capture_names_the_build_of_the_program(&self) {
        self.enter("reports$ meshctl capture --since 1h --state-dir ../state --output ../flow.jsonl").await;
        let header: Value = self.0.read("flow.jsonl").lines().next().unwrap().parse().unwrap();
        let build = header["builds"]["reports"].as_str().unwrap();
        assert_eq!(build.split_once("+src.").map(|(name, _)| name), Some(BUILD), "{build}");
    }
}

/// The widths of a report's columns depend on rows that the page leaves out.
fn squeezed(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
