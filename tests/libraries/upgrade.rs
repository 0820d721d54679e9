//! `meshctl upgrade` on the projects of the releases.
//!
//! `cargo xtask released data COMMIT` saves what a release generates as `projects.tar.gz`, through [`record`]. The archive of
//! 0.2.0 was filled in from that commit's templates and libraries, and has only the consumers of what `sync` writes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use rig::{Project, checkout, each};
use serde_json::Value;

use super::described::files;
use crate::MESHCTL;
use crate::suite::language::{add_to_python_path, empty_project, succeeds};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const WHEEL: &str = concat!("vendor/sagamesh-", env!("CARGO_PKG_VERSION"), "-py3-none-any.whl");
const LANGUAGES: [&str; 3] = ["rust", "python", "typescript"];
const RELEASE_0_2: &str = "2204bfe";
const RELEASE_0_3: &str = "48d61dc";
const REPOSITORY: &str = "https://example.org/sagamesh.git";

fn archive(release: impl AsRef<Path>) -> PathBuf {
    checkout("tests/released-data").join(release).join("projects.tar.gz")
}

/// Generates the example with one more service, in `LANGUAGE/travel`. Nothing is fetched or built.
async fn generate(meshctl: &Path, revision: &str) -> Project {
    let projects = Project::without_cargo();
    let meshctl = meshctl.display();
    for language in LANGUAGES {
        let flag = if language == "rust" { format!("--mesh {REPOSITORY}#{revision}") } else { "--no-sync".to_owned() };
        let init = format!("'{meshctl}' init {language}/travel --language {language} {flag}");
        let line = format!("{init} && cd {language}/travel && '{meshctl}' new service mails --no-sync");
        succeeds(&projects, &projects.root, &line).await;
    }
    projects
}

async fn record(release: &Path) {
    let projects = generate(&release.join("target/debug/meshctl"), "released").await;
    let archive = archive(release.file_name().unwrap());
    let pack = format!("tar --owner=0 --group=0 --numeric-owner -czf '{}' *", archive.display());
    succeeds(&projects, &projects.root, &pack).await;
}

async fn unpack(project: Project, release: impl AsRef<Path>, language: &str) -> Project {
    let unpack = format!("tar -xzf '{}' --strip-components=2 {language}", archive(release).display());
    succeeds(&project, &project.root, &unpack).await;
    project
}

/// Upgrades a project, and checks that a second run changes nothing. Returns the report of the first.
async fn upgrade(project: &Project, flags: &str) -> Value {
    let line = format!("upgrade --yes --no-sync --json {flags}");
    let report = project.expect(0, line.trim()).await.out;
    let upgraded = files(&project.root);
    let again = project.expect(0, line.trim()).await.out;
    assert!(again.contains(r#""steps": []"#) && files(&project.root) == upgraded, "{again}");
    report.parse().unwrap()
}

/// Reduces a requirement such as `"1.0.86"` to the versions that are compatible with it, `"1"`. An upgrade need not raise a
/// project's lowest versions, because the runtime's own requirements do.
fn without_lowest_version(line: &str) -> String {
    let compatible = |text: &str| {
        let is_version = text.split('.').all(|number| number.parse::<u32>().is_ok());
        let kept = if text.starts_with("0.") { 2 } else { 1 };
        if is_version { Vec::from_iter(text.split('.').take(kept)).join(".") } else { text.to_owned() }
    };
    Vec::from_iter(line.split('"').map(compatible)).join("\"")
}

/// The code of a released project's service, and the same in a new one, both without spaces and commas.
const RENAMED: [(&str, &str); 5] = [
    ("import{isMainservice}", "import*assagamesh"),
    ("constmesh=service(", "constservice=sagamesh.service("),
    ("if(isMain(", "if(sagamesh.isMain("),
    ("mesh=Service(", "service=Service("),
    ("mesh.main()", "service.main()"),
];

/// The texts that an upgraded project must share with a new one. The example's own files count only by their names.
fn essentials(root: &Path) -> BTreeMap<String, String> {
    let essential = |(path, bytes): (PathBuf, Vec<u8>)| {
        let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let ends_with = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
        let text = if ["contracts/", "helm/", "nats/"].iter().any(|synced| name.starts_with(synced))
            || ends_with(&["explore.json", "explore.test.ts", "test_explore.py"])
        {
            return None;
        } else if name.starts_with("vendor/") {
            project::contracts::folder::hash(&bytes)
        } else if ends_with(&["ignore"]) {
            // An upgrade removes no pattern.
            let mut lines = Vec::from_iter(text.lines().filter(|line| *line != "/vendor/*/build"));
            lines.sort_unstable();
            lines.join("\n")
        } else if ends_with(&["mails.py", "mails.ts", "mails/src/main.rs", "Cargo.toml"]) {
            let code = text.lines().filter_map(|line| line.split("# ").next()?.split("// ").next());
            let code = code.map(without_lowest_version).collect::<String>().replace([' ', ','], "");
            // An upgrade leaves the service's name in the code, and the way in which it is imported.
            let code = RENAMED.iter().fold(code, |code, (old, new)| code.replace(old, new));
            // The range of the allocator's versions includes the one that a project has.
            let code = code.replace(">=0.1<4", "0.1");
            // An upgrade neither removes a setting that has the default value, nor tunes the build or its lints.
            ["batch=256", "batch:256", "lto=\"thin\"", "[lints.cargo]unused_dependencies=\"allow\""]
                .iter()
                .fold(code, |code, setting| code.replace(setting, ""))
        } else if ends_with(&[".py", ".ts", ".rs", ".sql", ".jsonl", ".md", ".lock"]) {
            String::new()
        } else {
            // An upgrade leaves the sizes of the pools as they were.
            text.replace("connections = 13\n", "")
        };
        Some((name, text))
    };
    files(root).into_iter().filter_map(essential).collect()
}

#[tokio::test]
async fn a_project_of_each_release_becomes_like_a_new_one() {
    if let Some(release) = std::env::var_os("RECORD_RELEASE") {
        record(Path::new(&release)).await;
    }
    let new = generate(Path::new(MESHCTL), "today").await;
    for language in ["python", "typescript"] {
        let report = new.expect(0, &format!("upgrade --dry-run --json --project {language}/travel")).await.out;
        assert!(report.contains(r#""steps": []"#), "a new project needs no upgrade: {report}");
    }
    let releases = fs::read_dir(checkout("tests/released-data")).unwrap().map(|it| it.unwrap().file_name());
    let releases = Vec::from_iter(releases.filter(|release| archive(release).exists()));
    assert!(releases.len() >= 2, "{releases:?}");
    for release in &releases {
        // A release keeps its crates until the workspace has the next version.
        let lock = unpack(Project::without_cargo(), release, "rust").await.read("Cargo.lock");
        let has_this_version = lock.contains(&format!("name = \"mesh\"\nversion = \"{VERSION}\""));
        for language in LANGUAGES.into_iter().filter(|language| *language != "rust" || !has_this_version) {
            let project = unpack(Project::without_cargo(), release, language).await;
            let report = upgrade(&project, &format!("--mesh {REPOSITORY}#today")).await;
            assert!(each(&report["by_hand"], "path").is_empty(), "{report:#}");
            let upgraded = essentials(&project.root);
            let expected = essentials(&new.root.join(language).join("travel"));
            for name in expected.keys().chain(upgraded.keys()) {
                let remedy = "teach `upgrade` this change, as scaffold's generate/upgrade.rs says";
                assert_eq!(upgraded.get(name), expected.get(name), "{name} of {release:?} in {language}: {remedy}");
            }
        }
    }
}

#[tokio::test]
async fn sync_warns_of_an_old_library_until_the_upgrade_has_replaced_it() {
    let mut project = unpack(empty_project().await, RELEASE_0_2, "python").await;
    let library = project.root.join("vendor/sagamesh/src");
    add_to_python_path(&mut project, library);
    let manifest = "[project]\nname = 'travel'\n[services.mails]\nsubscribers = 'generated/mails.toml'\n";
    let command = "['python3', '-m', 'services.mails']";
    let commands = format!("build = ['sh', 'build.sh']\ncommand = {command}\ndescribe = {command}\n");
    project.write("mesh.toml", &format!("{manifest}{commands}"));
    project.write("build.sh", "[ ! -f vendor/*.whl ] || python3 -m zipfile -e vendor/*.whl vendor/sagamesh/src");
    let warnings = project.expect(0, "sync").await.err;
    assert!(warnings.contains("the library of mails: it reports no version"), "{warnings}");

    fs::remove_file(project.root.join("generated/mails.toml")).unwrap();
    let warnings = project.expect(0, "upgrade --yes").await.err;
    assert!(!warnings.contains("the library of"), "{warnings}");
    assert!(project.root.join("generated/mails.toml").exists(), "the upgrade ends with a sync");
}

#[tokio::test]
async fn edits_names_and_line_endings_are_kept() {
    let project = unpack(Project::without_cargo(), RELEASE_0_2, "python").await;
    project.replace("mesh.toml", "\"travel\"", "\"journeys\"");
    project.replace("Dockerfile", "SERVICE=trips", "SERVICE=renamed");
    project.replace("Dockerfile", "WORKDIR /app\n", "RUN ours\nWORKDIR /app\n");
    project.replace("build.sh", "python3 -m", "python3.12 -m");
    project.write("requirements.txt", &(project.read("requirements.txt") + "stripe==1\n"));
    for (path, bytes) in files(&project.root) {
        fs::write(path, format!("\u{feff}{}", String::from_utf8(bytes).unwrap().replace('\n', "\r\n"))).unwrap();
    }
    let edited = project.read("build.sh");

    let report = upgrade(&project, "").await;
    assert_eq!(each(&report["by_hand"], "path"), ["build.sh"]);
    assert_eq!(project.read("build.sh"), edited);
    let dockerfile = project.read("Dockerfile");
    assert!(dockerfile.contains("RUN ours\r\n") && dockerfile.contains("=renamed\r\nARG COMMAND"), "{dockerfile}");
    let requirements =
        format!("\u{feff}./{WHEEL}\r\nstripe==1\r\n# The dependencies in pyproject.toml.\r\n--editable .\r\n");
    assert_eq!(project.read("requirements.txt"), requirements);
}

#[tokio::test]
async fn a_dockerfile_that_installs_first_and_an_exception_for_git_keep_working() {
    let project = unpack(Project::without_cargo(), RELEASE_0_2, "python").await;
    project.replace("Dockerfile", "COPY . .\n", "COPY requirements.txt .\nCOPY vendor vendor\n");
    project.write(".gitignore", &(project.read(".gitignore") + "!.env.defaults\n"));
    let requirements = project.read("requirements.txt").replace("vendor/sagamesh", WHEEL);
    let report = upgrade(&project, "").await;
    assert!(each(&report["by_hand"], "path").contains(&"requirements.txt"), "{report:#}");
    assert_eq!(project.read("requirements.txt"), requirements);

    let git = "git init --quiet && git check-ignore .env.local .env.defaults && git check-attr eol build.sh";
    assert_eq!(succeeds(&project, &project.root, git).await, ".env.local\nbuild.sh: eol: lf\n");
}

#[tokio::test]
async fn the_dependencies_do_not_move_into_the_pyproject_of_another_tool() {
    for tables in ["[tool.poetry]\npackage-mode = false\n", "[build-system]\nbuild-backend = 'hatchling.build'\n"] {
        let project = unpack(Project::without_cargo(), RELEASE_0_3, "python").await;
        project.replace("pyproject.toml", "[tool.ruff]\n", &format!("{tables}\n[tool.ruff]\n"));
        let pyproject = project.read("pyproject.toml");
        let requirements = project.read("requirements.txt").replace("vendor/sagamesh", WHEEL);
        let report = upgrade(&project, "").await;
        assert!(each(&report["by_hand"], "task")[0].contains("another tool"), "{report:#}");
        assert_eq!((project.read("pyproject.toml"), project.read("requirements.txt")), (pyproject, requirements));
    }
}

#[tokio::test]
async fn an_application_gets_the_new_library_and_keeps_its_other_files() {
    let project = unpack(Project::without_cargo(), RELEASE_0_3, "python").await;
    project.replace("mesh.toml", "build = [\"sh\", \"build.sh\"]\n", "");
    project.write("requirements.txt", "flask\n-e ./vendor/sagamesh[psycopg]\n");
    project.write("Dockerfile", "FROM python\nCOPY vendor/sagamesh vendor/sagamesh\n");
    project.write(".gitignore", "");
    let mut expected = files(&project.root);

    let report = project.json(0, "upgrade --yes").await;
    assert_eq!(each(&report["steps"], "step"), ["library"]);
    assert_eq!(each(&report["by_hand"], "path"), ["Dockerfile", "."]);
    assert!(report["synced"].is_null(), "the library has to be installed first: {report:#}");
    expected.retain(|path, _| !path.starts_with(project.root.join("vendor")));
    expected.insert(project.root.join("requirements.txt"), format!("flask\n./{WHEEL}[psycopg]\n").into_bytes());
    let mut upgraded = files(&project.root);
    assert!(upgraded.remove(&project.root.join(WHEEL)).is_some() && upgraded == expected);
}

#[tokio::test]
async fn an_edited_library_stays_and_a_skipped_step_is_offered_again() {
    let project = unpack(Project::without_cargo(), RELEASE_0_2, "typescript").await;
    project.write("vendor/sagamesh/src/tx.ts", "// patched");
    let library = files(&project.root.join("vendor"));
    let report = upgrade(&project, "--skip ignore-files").await;
    assert_eq!(each(&report["steps"], "step"), ["build-files"]);
    assert!(each(&report["by_hand"], "task")[0].contains("src/tx.ts"), "{report:#}");
    assert!(files(&project.root.join("vendor")) == library);

    fs::remove_dir_all(project.root.join("vendor/sagamesh")).unwrap();
    assert_eq!(each(&upgrade(&project, "").await["steps"], "step"), ["library", "build-files", "ignore-files"]);
}

#[tokio::test]
async fn the_checks_of_a_workflow_are_rewritten_with_its_line_endings() {
    let project = unpack(Project::without_cargo(), RELEASE_0_3, "python").await;
    project.write(".github/workflows/ci.yml", "- run: meshctl sync --check\r\n- run: meshctl contracts check\r\n");
    let by_catalogue = "graph:\n\tmeshctl graph --check --catalogue theirs\n";
    project.write("Makefile", by_catalogue);
    let report = upgrade(&project, "").await;
    let expected = "- run: meshctl check --only generated\r\n- run: meshctl check --only contracts\r\n";
    assert_eq!(project.read(".github/workflows/ci.yml"), expected);
    assert_eq!(project.read("Makefile"), by_catalogue);
    assert!(each(&report["by_hand"], "path").contains(&"Makefile"), "{report:#}");
}

#[tokio::test]
async fn nothing_is_written_without_consent_or_to_a_newer_project() {
    let project = unpack(Project::without_cargo(), RELEASE_0_3, "python").await;
    let before = files(&project.root);
    let preview = project.expect(0, "upgrade --dry-run").await.out;
    assert!(preview.contains("\n+--editable .\n") && preview.contains(&format!("0.3.0 -> {VERSION}")), "{preview}");
    let unasked = succeeds(&project, &project.root, &format!("'{MESHCTL}' upgrade < /dev/null; test $? = 2")).await;
    assert_eq!(unasked, preview);
    assert!(files(&project.root) == before);

    project.replace("vendor/sagamesh/pyproject.toml", "\"0.3.0\"", "\"99.0.0\"");
    let before = files(&project.root);
    assert!(project.expect(2, "upgrade --yes --skip library").await.err.contains("99.0.0, which is newer"));
    assert!(files(&project.root) == before);
}

#[tokio::test]
async fn each_package_keeps_the_way_in_which_it_gets_its_library() {
    let project = unpack(Project::without_cargo(), RELEASE_0_3, "rust").await;
    let manifest = |dependency: &str| format!("[workspace.dependencies]\n{dependency} # ours\nother = '0.3.0'\n");
    project.write("Cargo.toml", &manifest(r#"mesh = { package = 'sagamesh', version = "=0.3.0" }"#));
    for (name, program) in [("packed", "node"), ("pinned", "python")] {
        let table = format!("[services.{name}]\ndirectory = '{name}'\nsubscribers = 'generated.toml'");
        let commands = format!("command = ['{program}']\ndescribe = ['{program}']");
        project.write("mesh.toml", &format!("{}\n{table}\n{commands}\n", project.read("mesh.toml")));
    }
    project.write("packed/package.json", r#"{"dependencies": {"sagamesh": "file:vendor/sagamesh-0.3.0.tgz"}}"#);
    project.write("packed/vendor/sagamesh-0.3.0.tgz", "old");
    project.write("pinned/requirements.txt", "sagamesh[django]==0.3.0\n");
    let packed = format!("sagamesh-{VERSION}.tgz");
    project.write(&format!("release/{packed}"), "new");

    upgrade(&project, "--mesh release").await;
    assert_eq!(project.read("Cargo.toml"), manifest(&format!(r#"sagamesh = {{ version = "={VERSION}" }}"#)));
    assert_eq!(project.read("pinned/requirements.txt"), format!("sagamesh[django]=={VERSION}\n"));
    assert!(project.read("packed/package.json").contains(&packed));
    let vendor = project.root.join("packed/vendor");
    assert_eq!(files(&vendor), BTreeMap::from([(vendor.join(packed), b"new".to_vec())]));
}
