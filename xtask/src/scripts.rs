//! Runs eslint and tsc on the observer's script and browser tests and on the benchmark's orchestrator applications, oxlint
//! and tsc on the TypeScript example, ruff and mypy on the Python examples and benchmarks, and all but oxlint on the libraries.
//!
//! The templates are checked where a test generates projects from them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use sagamesh_testkit::install;
use tokio::runtime::Runtime;

use crate::tree::{self, Tree};

/// The package that pins the eslint and tsc versions for all JavaScript packages.
const TOOLS: &str = "crates/observer";
const PACKAGES: [&str; 2] = [TOOLS, "bench/orchestrators"];
const CHECKS: [(&str, &[&str]); 2] = [("eslint/bin/eslint.js", &["--max-warnings", "0"]), ("typescript/bin/tsc", &[])];

/// The folder with the settings of ruff and mypy, and the packages that its code imports.
const PYTHON: &str = "examples/rentals";
const PYTHON_IMPORTS: &str = "examples/rentals/receipts/requirements.txt";

/// The folder that pins ruff, mypy, and eslint for TypeScript.
const LINT: &str = "libraries/lint";
const TYPESCRIPT_LIBRARY: &str = "libraries/typescript";
const PYTHON_LIBRARY: &str = "libraries/python";
const TICKETS: &str = "examples/tickets";
const OSCAR: &str = "examples/oscar";
const BRIDGE: &str = "examples/bridge";
const PLANTED_BUGS: &str = "tests/projects/planted";
const CONTESTED_ROWS: &str = "tests/projects/contested";
const SIGNUP: &str = "tests/projects/signup";
const CHAOS_SHOPS: &str = "tests/chaos/libraries";
const BENCH_IN_TYPESCRIPT: &str = "bench/libraries/typescript";
const BENCH_IN_PYTHON: &str = "bench/libraries/python";
const BENCH_ON_DBOS: &str = "bench/orchestrators/python";

/// The programs behind a sidecar, whose types are generated first.
const TYPESCRIPT_APP: &str = "examples/polyglot/apps/members";
const PYTHON_APP: &str = "examples/polyglot/apps/credits";
const APP_CHECKS: [(&str, &[&str]); 3] = [
    (".bin/json2ts", &["--input", "event-schemas", "--output", "events", "--no-additionalProperties"]),
    (".bin/oxlint", &["--deny-warnings", "app.ts", "main.ts", "migrate.ts"]),
    (".bin/tsc", &[]),
];

pub(crate) fn check() -> anyhow::Result<()> {
    // The tools look for `node_modules` and generated types beside the files. Work on a copy with links to the cache, so that
    // the checkout stays unchanged.
    let copies = tree::target().join("scripts");
    if copies.exists() {
        fs::remove_dir_all(&copies).with_context(|| format!("cannot remove {}", copies.display()))?;
    }
    let tree = Tree::read()?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    for package in PACKAGES.into_iter().chain([TYPESCRIPT_APP, PYTHON_APP, LINT, TYPESCRIPT_LIBRARY]) {
        copy(&tree, package, &copies)?;
    }
    python(&runtime, &copies)?;
    javascript(&runtime, &tree, &copies)?;
    typescript_library(&runtime, &tree, &copies)
}

fn python(runtime: &Runtime, copies: &Path) -> anyhow::Result<()> {
    let read = |file: &str| fs::read_to_string(tree::root().join(file)).with_context(|| format!("cannot read {file}"));
    let install = |requirements: &str| runtime.block_on(install::python_packages(requirements));
    let tools = install(&read(&format!("{LINT}/requirements.txt"))?)?;
    let app = copies.join(PYTHON_APP);
    let of_app = install(
        &(read(&format!("{PYTHON_APP}/requirements.txt"))? + &read(&format!("{PYTHON_APP}/requirements-dev.txt"))?),
    )?;
    tree::run(
        Command::new("python3").args(["-m", "datamodel_code_generator"]).env("PYTHONPATH", &of_app).current_dir(&app),
    )?;
    let of_library = install(&read(&format!("{PYTHON_LIBRARY}/requirements-dev.txt"))?)?;
    for (folder, imports) in [
        (tree::root().join(PYTHON), install(&read(PYTHON_IMPORTS)?)?),
        (app, of_app),
        (tree::root().join(TICKETS), of_library.clone()),
        (tree::root().join(OSCAR), of_library.clone()),
        (tree::root().join(BRIDGE), of_library.clone()),
        (tree::root().join(PLANTED_BUGS), of_library.clone()),
        (tree::root().join(CONTESTED_ROWS), of_library.clone()),
        (tree::root().join(SIGNUP), of_library.clone()),
        (tree::root().join(CHAOS_SHOPS), of_library.clone()),
        (tree::root().join(BENCH_ON_DBOS), install(&read(&format!("{BENCH_ON_DBOS}/requirements.txt"))?)?),
        (tree::root().join(BENCH_IN_PYTHON), of_library.clone()),
        (tree::root().join(PYTHON_LIBRARY), of_library),
    ] {
        for arguments in [&["check"][..], &["format", "--check"]] {
            let mut ruff = Command::new(tools.join("bin/ruff"));
            tree::run(ruff.args(arguments).args(["--no-cache", "--no-respect-gitignore"]).current_dir(&folder))?;
        }
        let mut mypy = Command::new("python3");
        mypy.args(["-m", "mypy", ".", "--cache-dir"]).arg(tree::target().join("mypy"));
        tree::run(mypy.env("PYTHONPATH", std::env::join_paths([&tools, &imports])?).current_dir(&folder))?;
    }
    Ok(())
}

fn javascript(runtime: &Runtime, tree: &Tree, copies: &Path) -> anyhow::Result<()> {
    let node = runtime.block_on(install::node())?;
    let shared = link_dependencies(runtime, tree, TOOLS, copies)?;
    for package in PACKAGES.into_iter().chain([TYPESCRIPT_APP]) {
        let folder = copies.join(package);
        let own = link_dependencies(runtime, tree, package, &folder)?;
        let (tools, checks) = if package == TYPESCRIPT_APP { (&own, &APP_CHECKS[..]) } else { (&shared, &CHECKS[..]) };
        for (program, arguments) in checks {
            tree::run(Command::new(&node).arg(tools.join(program)).args(*arguments).current_dir(&folder))?;
        }
    }
    Ok(())
}

/// Checks the library with its tests, and the programs of the benchmarks and of the chaos suite as some of those.
fn typescript_library(runtime: &Runtime, tree: &Tree, copies: &Path) -> anyhow::Result<()> {
    let node = runtime.block_on(install::node())?;
    let folder = copies.join(TYPESCRIPT_LIBRARY);
    let lint = copies.join(LINT);
    copy(tree, BENCH_IN_TYPESCRIPT, &folder.join("tests/sagas"))?;
    copy(tree, CHAOS_SHOPS, &folder)?;
    link_dependencies(runtime, tree, TYPESCRIPT_LIBRARY, &folder)?;
    let eslint = link_dependencies(runtime, tree, LINT, &lint)?.join("eslint/bin/eslint.js");
    tree::run(Command::new(&node).arg("scripts/generate.ts").current_dir(&folder))?;
    tree::run(Command::new(&node).arg("node_modules/typescript/bin/tsc").current_dir(&folder))?;
    let mut command = Command::new(&node);
    tree::run(
        command
            .arg(eslint)
            .args(["--max-warnings", "0", "--config"])
            .arg(lint.join("eslint.config.js"))
            .current_dir(&folder),
    )
}

/// Copies the scripts and manifests of a package to the same path below `copies`.
pub(crate) fn copy(tree: &Tree, package: &str, copies: &Path) -> anyhow::Result<()> {
    let sources =
        [".js", ".json", ".prisma", ".py", "pyproject.toml", ".ts"].into_iter().flat_map(|ending| tree.ending(ending));
    for (path, text) in sources.filter(|(path, _)| Path::new(path).starts_with(package)) {
        let file = copies.join(path);
        fs::create_dir_all(file.parent().unwrap_or(copies))
            .and_then(|()| fs::write(&file, text))
            .with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}

/// Installs the dependencies of a package, links them into `folder`, and returns where they are.
pub(crate) fn link_dependencies(
    runtime: &Runtime,
    tree: &Tree,
    package: &str,
    folder: &Path,
) -> anyhow::Result<PathBuf> {
    let read = |name: &str| {
        tree.files.get(&format!("{package}/{name}")).with_context(|| format!("{package}/{name} is missing"))
    };
    let installed = runtime.block_on(install::node_packages(read("package.json")?, read("package-lock.json")?))?;
    std::os::unix::fs::symlink(&installed, folder.join("node_modules")).context("cannot link node_modules")?;
    Ok(installed)
}
