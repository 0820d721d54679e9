//! Follows `docs/guides/teams.md` on three repositories, from the page itself, with a team's read-only key.
//!
//! In a `console` block, a line `FOLDER$ COMMAND` is run, and has to print the lines below it. It has to succeed, unless its comment
//! says otherwise. `teams/by_hand.sh` makes the edits that the page leaves to its reader.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use meshctl::declaration::{Permissions, User};
use meshctl::dev::servers::nats_users;
use meshctl::permissions::user;
use serde_json::{Value, json};
use testkit::{Nats, NatsOptions};

use super::suite::language::{empty_project, succeeds};
use super::{MESHCTL, Project};
use crate::any_project::travel::{OPERATOR, checkout, run};

const BY_HAND: &str = "crates/meshctl/tests/system/any_project/sidecar/teams/by_hand.sh";
const READ_ONLY: &str = "reports-read-only";
const BUILD: &str = "1.4.0-rc.1";

/// The folder with the repositories. Its `dev` run is stopped also when the test fails.
struct Laptop(Project);

#[tokio::test]
async fn the_guide_for_several_teams_works_as_written() {
    let users = [user("operator", OPERATOR.map(String::from).into(), vec![">".into()]), read_only_user().await];
    let nats = Nats::start(NatsOptions::new().users(nats_users(&users))).await.unwrap();
    let laptop = Laptop::new(&nats).await;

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
    let platform = Project::new();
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
        let edited = run(by_hand).await;
        assert_eq!(edited.code, 0, "before {line}:\n{}{}", edited.out, edited.err);

        let (folder, command) = line.split_once("$ ").unwrap();
        // The first sync would install the packages that the test already has.
        let command = command.replace("meshctl init", "meshctl init --no-sync");
        let mut shell = self.0.command("sh");
        shell.arg("-c").arg(command).current_dir(self.0.root.join(folder.trim_start_matches('~')));
        let ran = run(shell).await;
        let printed = ran.out + &ran.err;
        assert_eq!(ran.code, i32::from(line.ends_with("# exits with 1")), "{line}:\n{printed}");
        printed
    }

    async fn a_capture_names_the_build_of_the_program(&self) {
        self.enter("reports$ meshctl capture --since 1h --state-dir ../state --output ../flow.jsonl").await;
        let header: Value = self.0.read("flow.jsonl").lines().next().unwrap().parse().unwrap();
        assert_eq!(header["builds"]["reports"], json!(BUILD));
    }
}

impl Drop for Laptop {
    fn drop(&mut self) {
        let _ = Command::new(MESHCTL).args(["dev", "stop", "--state-dir"]).arg(self.0.root.join("state")).output();
    }
}

/// The widths of a report's columns depend on rows that the page leaves out.
fn squeezed(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
