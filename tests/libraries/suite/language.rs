//! Copies of the libraries with their pinned dependencies.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use rig::{Project, checkout, expect};

use crate::MESHCTL;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Language {
    TypeScript,
    Python,
}

impl Language {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::TypeScript => "typescript",
            Self::Python => "python",
        }
    }

    /// The command of the probe, in the library's folder.
    pub(crate) fn probe(self) -> &'static [&'static str] {
        match self {
            Self::TypeScript => &["node", "tests/probe/main.js"],
            Self::Python => &["python3", "tests/probe/main.py"],
        }
    }

    /// A project whose folder `library` is a copy of the library, and that folder.
    pub(crate) async fn library(self) -> (Project, PathBuf) {
        let mut project = empty_project().await;
        let folder = project.root.join("library");
        let mut copy = project.command("sh");
        let script = r#"mkdir library && cp "$0"/../*.json . &&
                        tar -cC "$0" --exclude=node_modules --exclude=dist --exclude=.venv --exclude='.*_cache' . | tar -xC library"#;
        copy.args(["-c", script]).arg(checkout("libraries").join(self.name()));
        expect(0, copy).await;
        match self {
            Self::TypeScript => symlink(project.home.path().join("node_modules"), folder.join("node_modules")).unwrap(),
            Self::Python => add_to_python_path(&mut project, folder.join("src")),
        }
        (project, folder)
    }
}

/// Bundles the probe in TypeScript for one adapter. A test starts it up to fifteen times, and loading an ORM's hundreds of files
/// takes seconds each time.
pub(crate) async fn bundle_probe(project: &Project, folder: &Path, adapter: &str) {
    if adapter == "prisma" {
        succeeds(project, folder, "node scripts/generate.ts").await;
    }
    let others = ["pg", "prisma", "drizzle", "typeorm"].into_iter().filter(|other| *other != adapter);
    let others = Vec::from_iter(others.map(|other| format!("--external:./{other}.ts"))).join(" ");
    // The packages in CommonJS need `require`, and one of TypeORM 0.3 needs `__dirname`.
    let banner = "const require = (await import('node:module')).createRequire(import.meta.url);";
    let line = format!(
        "esbuild tests/probe/main.ts --outfile=tests/probe/main.js --bundle --platform=node --format=esm --keep-names \
         --define:__dirname=import.meta.dirname '--external:@prisma/*' {others} --banner:js={banner:?}"
    );
    succeeds(project, folder, &line).await;
}

/// A folder in which the dependencies of both libraries are installed, and the libraries are not.
pub(crate) async fn empty_project() -> Project {
    // `cargo xtask oldest` names a folder with other versions.
    let pins = std::env::var("LIBRARY_PINS").unwrap_or_else(|_| "libraries".to_owned());
    let requirements = [format!("{pins}/python/requirements-dev.txt")];
    Project::with_packages(&format!("{pins}/typescript"), &requirements).await.env("MESHCTL", MESHCTL)
}

/// Like [`empty_project`], with a copy of the Python library in the folder `library` beside it.
pub(crate) async fn python_project() -> Project {
    let mut project = empty_project().await;
    let home = project.home.path().to_owned();
    succeeds(&project, &home, &format!("cp -r '{}' library", checkout("libraries/python/src").display())).await;
    add_to_python_path(&mut project, home.join("library"));
    project
}

/// Makes a copy of an example run on the library's own dependencies, so that its build has nothing to install.
pub(crate) async fn skip_python_install(project: &Project) {
    project.write("build.sh", "");
    project.write(".venv/bin/python", "#!/bin/sh\nexec python3 \"$@\"\n");
    succeeds(project, &project.root, "chmod +x .venv/bin/python").await;
}

pub(crate) fn add_to_python_path(project: &mut Project, folder: PathBuf) {
    let (_, path) = project.variables.iter_mut().find(|(name, _)| *name == "PYTHONPATH").unwrap();
    *path = std::env::join_paths(std::env::split_paths(path).chain([folder])).unwrap();
}

/// Runs a line of the shell as a developer would, without the secret of a deployment. Returns what it has printed.
pub(crate) async fn succeeds(project: &Project, folder: &Path, line: &str) -> String {
    let mut shell = project.command("sh");
    shell.args(["-c", line]).current_dir(folder).env_remove("MESH_WEBHOOK_SECRET");
    expect(0, shell).await.out
}

/// Runs the tests that a pattern selects. Unlike pytest, Node.js also succeeds when it has found none.
pub(crate) async fn node_tests_pass(project: &Project, folder: &Path, files: &str) {
    // On two cores, Node.js would run one file at a time, also while that only waits.
    let line = format!("node --test --test-concurrency=2 --test-reporter=tap {files}");
    let report = succeeds(project, folder, &line).await;
    assert!(!report.contains("\n# pass 0\n") && report.contains("\n# skipped 0\n"), "{report}");
}
