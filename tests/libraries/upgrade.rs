//! `meshctl upgrade` on the projects of the previous release.
//!
//! `cargo xtask released data COMMIT` saves what a release generates as `projects.tar.gz`, through [`record`].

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
const RELEASE: &str = "be370f1";
/// Stands for the release's version while the workspace still has that version, because `upgrade` would then find nothing to do.
const BACKDATED: &str = "0.0.1";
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

async fn unpack(language: &str) -> Project {
    unpack_into(Project::without_cargo(), language).await
}

async fn unpack_into(project: Project, language: &str) -> Project {
    let unpack = format!("tar -xzf '{}' --strip-components=2 {language}", archive(RELEASE).display());
    succeeds(&project, &project.root, &unpack).await;
    let backdate = |text: &str| {
        ["sagamesh-", "name = \"sagamesh\"\nversion = \""].iter().fold(text.to_owned(), |text, prefix| {
            text.replace(&format!("{prefix}{VERSION}"), &format!("{prefix}{BACKDATED}"))
        })
    };
    for (path, bytes) in files(&project.root) {
        if let Ok(text) = str::from_utf8(&bytes) {
            fs::write(&path, backdate(text)).unwrap();
        }
        fs::rename(&path, backdate(path.to_str().unwrap())).unwrap();
    }
    project
}

/// The path of the project's copy of the library.
fn library(project: &Project) -> String {
    let (path, _) = files(&project.root.join("vendor")).pop_first().unwrap();
    path.strip_prefix(&project.root).unwrap().display().to_string()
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

/// The texts that an upgraded project must share with a new one. The example's own files count only by their names.
fn essentials(root: &Path) -> BTreeMap<String, String> {
    let essential = |(path, bytes): (PathBuf, Vec<u8>)| {
        let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let ends_with = |endings: &[&str]| endings.iter().any(|ending| name.ends_with(ending));
        let text = if ["contracts/", "helm/", "nats/"].iter().any(|synced| name.starts_with(synced)) {
            return None;
        } else if name.starts_with("vendor/") {
            project::contracts::folder::hash(&bytes)
        } else if ends_with(&["ignore"]) {
            let mut lines: Vec<&str> = text.lines().collect();
            lines.sort_unstable();
            lines.join("\n")
        } else if ends_with(&["Cargo.toml"]) {
            let code = text.lines().filter_map(|line| line.split("# ").next());
            code.map(without_lowest_version).collect::<String>().replace(' ', "")
        } else if ends_with(&["package.json"]) {
            text.lines().map(without_lowest_version).collect()
        } else if ends_with(&[".py", ".ts", ".rs", ".sql", ".jsonl", ".md", ".lock"]) {
            String::new()
        } else {
            text
        };
        Some((name, text))
    };
    files(root).into_iter().filter_map(essential).collect()
}

/// The project's own code may need tsx, so only its team can remove that, as the guide to TypeScript describes.
async fn keeps_tsx_until_it_is_removed(project: &Project) {
    let manifest = project.read("mesh.toml");
    project.expect(0, "new service cars --no-sync").await;
    assert!(project.read("mesh.toml").contains(r#"command = ["node", "--import", "tsx", "cars.ts"]"#));
    succeeds(project, &project.root, "rm cars.ts cars.sql").await;

    project.write("mesh.toml", &manifest.replace(r#""--import", "tsx", "#, ""));
    project.replace("package.json", "    \"tsx\": \"4.23.18\",\n", "");
    project.replace("package.json", "--import tsx ", "");
    project.replace("Dockerfile", "--import tsx ", "");
    let options = "\"erasableSyntaxOnly\": true,\n    \"verbatimModuleSyntax\": true,\n    \"skipLibCheck\"";
    project.replace("tsconfig.json", "\"skipLibCheck\"", options);
}

#[tokio::test]
async fn a_project_of_the_release_becomes_like_a_new_one() {
    if let Some(release) = std::env::var_os("RECORD_RELEASE") {
        record(Path::new(&release)).await;
    }
    let new = generate(Path::new(MESHCTL), "today").await;
    for language in ["python", "typescript"] {
        let report = new.expect(0, &format!("upgrade --dry-run --json --project {language}/travel")).await.out;
        assert!(report.contains(r#""steps": []"#), "a new project needs no upgrade: {report}");
    }
    for language in LANGUAGES {
        let project = unpack(language).await;
        let report = upgrade(&project, &format!("--mesh {REPOSITORY}#today")).await;
        assert!(each(&report["by_hand"], "path").is_empty(), "{report:#}");
        if language == "typescript" {
            keeps_tsx_until_it_is_removed(&project).await;
        }
        let upgraded = essentials(&project.root);
        let expected = essentials(&new.root.join(language).join("travel"));
        for name in expected.keys().chain(upgraded.keys()) {
            let remedy = "teach `upgrade` this change, as scaffold's generate/upgrade.rs says";
            assert_eq!(upgraded.get(name), expected.get(name), "{name} in {language}: {remedy}");
        }
    }
}

#[tokio::test]
async fn an_upgrade_ends_with_a_sync_on_the_new_library() {
    let mut project = unpack_into(empty_project().await, "python").await;
    let installed = project.root.join("installed");
    add_to_python_path(&mut project, installed);
    let manifest = "[project]\nname = 'travel'\n[services.mails]\nsubscribers = 'generated/mails.toml'\n";
    let command = "['python3', '-m', 'services.mails']";
    let commands = format!("build = ['sh', 'build.sh']\ncommand = {command}\ndescribe = {command}\n");
    project.write("mesh.toml", &format!("{manifest}{commands}"));
    project.write("build.sh", &format!("python3 -m zipfile -e {WHEEL} installed"));
    project.expect(0, "upgrade --yes").await;
    assert!(project.root.join("generated/mails.toml").exists());
}

#[tokio::test]
async fn edits_and_line_endings_are_kept_and_a_skipped_step_is_offered_again() {
    let project = unpack("python").await;
    project.replace("Dockerfile", "USER ", "RUN ours\nUSER ");
    let requirements = format!("\u{feff}{}stripe==1\n", project.read("requirements.txt")).replace('\n', "\r\n");
    project.write("requirements.txt", &requirements);
    project.write(".gitignore", "!.env.defaults\n");
    let requirements = requirements.replace(&library(&project), WHEEL);

    let report = upgrade(&project, "--skip ignore-files").await;
    assert_eq!(each(&report["steps"], "step")[0], "library");
    assert!(project.read("Dockerfile").contains("RUN ours\n"));
    assert_eq!(project.read("requirements.txt"), requirements);

    assert_eq!(each(&upgrade(&project, "").await["steps"], "step"), ["ignore-files"]);
    let git = "git init --quiet && git check-ignore .env.local .env.defaults";
    assert_eq!(succeeds(&project, &project.root, git).await, ".env.local\n");
}

#[tokio::test]
async fn an_application_gets_the_new_library_and_keeps_its_other_files() {
    let project = unpack("python").await;
    let old = library(&project);
    project.replace("mesh.toml", "build = [\"sh\", \"build.sh\"]\n", "");
    project.write("requirements.txt", &format!("flask\n./{old}[psycopg]\n"));
    project.write("Dockerfile", &format!("FROM python\nCOPY {old} vendor/\n"));
    project.write(".gitignore", "");
    project.write("pyproject.toml", "");
    let mut expected = files(&project.root);

    let report = project.json(0, "upgrade --yes").await;
    assert_eq!(each(&report["steps"], "step"), ["library"]);
    assert_eq!(each(&report["by_hand"], "path"), ["Dockerfile", "."]);
    assert!(report["synced"].is_null(), "the library has to be installed first: {report:#}");
    expected.remove(&project.root.join(old));
    expected.insert(project.root.join("requirements.txt"), format!("flask\n./{WHEEL}[psycopg]\n").into_bytes());
    let mut upgraded = files(&project.root);
    assert!(upgraded.remove(&project.root.join(WHEEL)).is_some() && upgraded == expected);
}

#[tokio::test]
async fn nothing_is_written_without_consent_or_to_a_newer_project() {
    let project = unpack("python").await;
    let before = files(&project.root);
    let preview = project.expect(0, "upgrade --dry-run").await.out;
    assert!(preview.contains(&format!("\n+./{WHEEL}")) && preview.contains(&format!(" -> {VERSION}")), "{preview}");
    let unasked = succeeds(&project, &project.root, &format!("'{MESHCTL}' upgrade < /dev/null; test $? = 2")).await;
    assert_eq!(unasked, preview);
    assert!(files(&project.root) == before);

    project.replace("requirements.txt", &library(&project), &WHEEL.replace(VERSION, "99.0.0"));
    let before = files(&project.root);
    assert!(project.expect(2, "upgrade --yes --skip library").await.err.contains("99.0.0, which is newer"));
    assert!(files(&project.root) == before);
}

#[tokio::test]
async fn each_package_keeps_the_way_in_which_it_gets_its_library() {
    let project = unpack("rust").await;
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
    assert_eq!(
        project.read("Cargo.toml"),
        manifest(&format!(r#"mesh = {{ package = 'sagamesh', version = "={VERSION}" }}"#))
    );
    assert_eq!(project.read("pinned/requirements.txt"), format!("sagamesh[django]=={VERSION}\n"));
    assert!(project.read("packed/package.json").contains(&packed));
    let vendor = project.root.join("packed/vendor");
    assert_eq!(files(&vendor), BTreeMap::from([(vendor.join(packed), b"new".to_vec())]));
}
