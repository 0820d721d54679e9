//! A program on the libraries of the previous release runs beside today's sidecar, and then unchanged on today's libraries.
//!
//! `cargo xtask released data COMMIT` saves the release's libraries and probes in `tests/released-data`, through [`record`].
//! Of earlier libraries, only the files that their `sync` generated are kept.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use project::nats::Declaration;
use rig::{Project, checkout};
use serde_json::json;

use crate::suite::language::{Language, add_to_python_path, bundle_probe, empty_project, succeeds};
use crate::suite::probe::{Probe, Replica};
use crate::suite::{Adapter, PG, PSYCOPG, bursts, deliveries, orders, repairs, requests};

/// Names the built checkout of a release, whose archives are then written before all are checked.
const RECORD: &str = "RECORD_RELEASE";
const RELEASE: &str = "be370f1";
const SUBSCRIBERS: &str = "library/subscribers.toml";

#[tokio::test]
async fn a_released_typescript_program_runs_on_todays_sidecar_and_library() {
    let archive = archive(Language::TypeScript).await;
    let (probe, mut replica) = beside_todays_sidecar(Language::TypeScript, PG, &archive).await;
    let folder = upgrade_library(&probe.project).await;
    let files = ["tests/exports.ts", "tests/probe/pg.ts", "tests/probe/drizzle.ts"];
    let settings = json!({ "extends": "./tsconfig.json", "include": [], "files": files });
    probe.project.write("library/released.json", &settings.to_string());
    succeeds(&probe.project, &folder, "tsc --project released.json").await;
    bundle_probe(&probe.project, &folder, "pg").await;
    goes_on_after_a_restart(&probe, &mut replica).await;
}

#[tokio::test]
async fn a_released_python_program_runs_on_todays_sidecar_and_library() {
    let archive = archive(Language::Python).await;
    let (probe, mut replica) = beside_todays_sidecar(Language::Python, PSYCOPG, &archive).await;
    upgrade_library(&probe.project).await;
    let released = probe.project.read("library/tests/exports.txt");
    let today = exports(Language::Python, &probe.project).await;
    let [mut released, today] = [&released, &today].map(|names| BTreeSet::from_iter(names.lines()));
    assert!(released.contains("sagamesh.Join.done"), "{released:?}");
    // The mounts no longer detect a request's user. The upgrade steps say so.
    released.remove("sagamesh.Request.user_id");
    assert_eq!(&released - &today, BTreeSet::new(), "these names of {} are gone", archive.display());
    goes_on_after_a_restart(&probe, &mut replica).await;
}

#[tokio::test]
async fn the_contracts_and_consumers_of_earlier_libraries_are_still_read() {
    for archive in recorded("generated.tar.gz", async |_, _| {}).await {
        let project = empty_project().await;
        succeeds(&project, &project.root, &format!("tar -xzf '{}'", archive.display())).await;
        for language in ["python", "typescript"] {
            // The `sync` of some releases left schemas unlocked.
            project.expect(0, &format!("contracts schemas --lock --dir {language}/contracts")).await;
            project.expect(0, &format!("check --dir {language}/contracts")).await;
            let mut declaration = Declaration::load(&checkout("nats")).unwrap();
            declaration.add(&project.root.join(language).join("nats")).unwrap();
            assert!(declaration.consumers.contains_key("probe"), "{}", archive.display());
        }
    }
}

/// Runs the release's probe on its own library, through each kind of request that they serve. Leaves a join half finished.
async fn beside_todays_sidecar(language: Language, adapter: Adapter, archive: &Path) -> (Probe, Replica) {
    let (project, folder) = language.library().await;
    let unpack = format!("mv library/src today && rm -r library/tests && tar -xzf '{}'", archive.display());
    succeeds(&project, &project.root, &unpack).await;
    let subscribers = project.read(SUBSCRIBERS);
    let probe = Probe::in_library((project, folder), adapter, &["PROBE_CRON"]).await;
    // A deployed program keeps the file that its release's `sync` wrote.
    probe.project.write(SUBSCRIBERS, &subscribers);
    let replica = probe.start().await;

    deliveries::a_bad_delivery_does_not_fail_its_batch(&probe, &replica).await;
    deliveries::a_schema_that_is_not_plain_ends_batches(&probe, &replica).await;
    deliveries::prepare(&probe).await;
    bursts::a_handler_without_a_batch_has_its_own_transaction(&probe, &replica, "released").await;
    requests::the_outcome_has_the_trace_and_the_context_of_its_request(&replica).await;
    requests::one_idempotency_key_has_one_effect(&probe, &replica).await;
    deliveries::a_duplicate_has_no_effect(&probe, &replica).await;
    deliveries::a_failure_after_a_write_leaves_nothing(&probe, &replica).await;
    repairs::a_rehearsal_commits_nothing_and_a_redrive_once(&probe).await;
    repairs::both_versions_are_read_and_rebuilt(&probe, &replica).await;
    probe.until("select count(*) > 0 from mesh.outbox_sent where event_type = 'probe.clock_ticked.v1'", true).await;
    for id in ["late", "open"] {
        orders::begin(&probe, &replica, id).await;
    }
    orders::expire(&probe, "late").await;
    (probe, replica)
}

/// Puts today's sources in place of the release's, and returns the library's folder.
async fn upgrade_library(project: &Project) -> PathBuf {
    succeeds(project, &project.root, "rm -r library/src && mv today library/src").await;
    project.root.join("library")
}

async fn goes_on_after_a_restart(probe: &Probe, replica: &mut Replica) {
    // `sync` refuses a description that changes a released schema.
    probe.project.expect(0, "sync").await;
    replica.program.kill9().await;
    replica.program = probe.start_program(replica.address()).await;
    bursts::a_handler_without_a_batch_has_its_own_transaction(probe, replica, "upgraded").await;
    orders::finish(replica, "open", "b").await;
    probe.until_stored("open", orders::COMPLETED).await;
    replica.expect(202, "/holds", &[], json!({ "id": "seat" })).await;
    probe.until_stored("seat", "confirmed hold | seat_held hold_confirmed").await;
}

/// The archive of the previous release's library.
async fn archive(language: Language) -> PathBuf {
    let name = format!("{}.tar.gz", language.name());
    recorded(&name, async |release, archive| record(language, release, archive).await).await;
    checkout("tests/released-data").join(RELEASE).join(name)
}

/// The archive `name` of each release that has one. If a release is being recorded, `record` first writes its archive.
pub(super) async fn recorded(name: &str, record: impl AsyncFnOnce(&Path, &Path)) -> Vec<PathBuf> {
    let releases = checkout("tests/released-data");
    if let Some(release) = std::env::var_os(RECORD).map(PathBuf::from) {
        let folder = releases.join(release.file_name().unwrap());
        fs::create_dir_all(&folder).unwrap();
        record(&release, &folder.join(name)).await;
    }
    let archives = fs::read_dir(releases).unwrap().map(|release| release.unwrap().path().join(name));
    let archives = Vec::from_iter(archives.filter(|archive| archive.exists()));
    assert!(!archives.is_empty(), "no release has a {name}");
    archives
}

/// Saves the release's library and probe, the files that its `meshctl sync` writes for them, and the library's public names.
async fn record(language: Language, release: &Path, archive: &Path) {
    let mut project = empty_project().await;
    let root = project.root.clone();
    let shown = release.display();
    succeeds(&project, &root, &format!("cp -R '{shown}/libraries/{}' library", language.name())).await;
    add_to_python_path(&mut project, root.join("library/src"));
    let (command, adapter, names) = match language {
        Language::TypeScript => (json!(["node", "tests/probe/main.ts"]), "pg", "exports.ts"),
        Language::Python => (json!(language.probe()), "psycopg", "exports.txt"),
    };
    let manifest = format!(
        "[project]\nname = 'probe'\n\n[services.probe]\ndirectory = 'library'\nsubscribers = 'subscribers.toml'\n\
         command = {command}\ndescribe = {command}\nenv = {{ PROBE_ADAPTER = '{adapter}', PROBE_CRON = '1' }}\n"
    );
    project.write("mesh.toml", &manifest);
    succeeds(&project, &root, &format!("'{shown}/target/debug/meshctl' sync")).await;
    project.write(&format!("library/tests/{names}"), &exports(language, &project).await);

    let pack = format!(
        "tar --owner=0 --group=0 --numeric-owner --exclude=__pycache__ -czf '{}' \
         contracts nats {SUBSCRIBERS} library/src library/tests/probe library/tests/{names}",
        archive.display()
    );
    succeeds(&project, &root, &pack).await;
}

/// The public names of the project's library: as imports in TypeScript, and as a list in Python.
async fn exports(language: Language, project: &Project) -> String {
    let (interpreter, file, script) = match language {
        Language::TypeScript => ("node", "list_exports.ts", include_str!("released/list_exports.ts")),
        Language::Python => ("python3", "list_exports.py", include_str!("released/list_exports.py")),
    };
    project.write(&format!("library/{file}"), script);
    succeeds(project, &project.root.join("library"), &format!("{interpreter} {file}")).await
}
