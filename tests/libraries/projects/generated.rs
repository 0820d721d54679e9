//! Lints, type-checks and tests what `init` and `new` write in each language. `cargo xtask packages --trial` also
//! installs it, and runs its demo and its slow test with `explore`.

use std::fs;
use std::os::unix::fs::symlink;

use rig::{Project, checkout, library};
use sagamesh_testkit::install;

use crate::suite::language::{Language, add_to_python_path, empty_project, node_tests_pass, succeeds};

const ADDITIONS: [&str; 4] = [
    "new event ReviewPosted --service hotels --key trip_id --no-sync",
    "new subscriber note-confirmation --service flights --on TripConfirmed --no-sync",
    "new saga voucher --service hotels --on TripRequested --join FlightBooked,HotelBooked --cancel-on FlightRefused,HotelRefused --no-sync",
    "new service mails --on TripCancelled",
];

fn pinned(file: &str) -> String {
    fs::read_to_string(checkout("libraries/lint").join(file)).unwrap()
}

/// The trip, on the library's own dependencies, so that its build has nothing to install.
async fn trip(language: Language) -> Project {
    let project = empty_project().await;
    project.expect(0, &format!("init . --language {} --no-sync", language.name())).await;
    project.write("build.sh", "");
    project
}

async fn sync_and_extend(project: &Project) {
    let synced = project.expect(0, "sync").await;
    assert!(!(synced.out + &synced.err).contains("warning"));
    for line in ["check --only contracts"].into_iter().chain(ADDITIONS) {
        project.expect(0, line).await;
    }
}

#[tokio::test]
async fn a_typescript_project_passes_its_checks_and_tests() {
    let project = trip(Language::TypeScript).await;
    library::unpack(&project.root);
    sync_and_extend(&project).await;
    node_tests_pass(&project, &project.root, "$(ls *.test.ts | grep -v explore)").await;
    succeeds(&project, &project.root, "tsc").await;

    let lint = project.home.path().join("lint");
    fs::create_dir(&lint).unwrap();
    let tools = install::node_packages(&pinned("package.json"), &pinned("package-lock.json")).await.unwrap();
    symlink(tools, lint.join("node_modules")).unwrap();
    fs::write(lint.join("eslint.config.mjs"), pinned("eslint.config.js")).unwrap();
    succeeds(
        &project,
        &project.root,
        "../lint/node_modules/.bin/eslint --max-warnings 0 --config ../lint/eslint.config.mjs",
    )
    .await;
}

#[tokio::test]
async fn a_python_project_passes_its_checks_and_tests() {
    let mut project = trip(Language::Python).await;
    let tools = install::python_packages(&pinned("requirements.txt")).await.unwrap();
    let library = library::unpack(&project.root);
    add_to_python_path(&mut project, library);
    let python = succeeds(&project, &project.root, "python3 -c 'import sys; print(sys.executable)'").await;
    project.write(".venv/bin/python", &format!("#!/bin/sh\nexec '{}' \"$@\"\n", python.trim()));
    succeeds(&project, &project.root, "chmod +x .venv/bin/python").await;
    sync_and_extend(&project).await;
    succeeds(&project, &project.root, "python3 -m pytest --quiet --ignore tests/test_explore.py").await;

    let ruff = tools.join("bin/ruff").display().to_string();
    add_to_python_path(&mut project, tools);
    succeeds(&project, &project.root, &format!("'{ruff}' check && '{ruff}' format --diff && python3 -m mypy .")).await;
}
