//! Generates the API reference of the three languages from rustdoc, TSDoc and docstrings.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Context;
use sagamesh_testkit::install;
use serde_json::Value;
use tokio::runtime::Runtime;

use crate::scripts::{copy, link_dependencies};
use crate::tree::{self, Tree};

/// The links to what [`build`] writes, as seen from a page in `docs/`. The repository has no such files to link to.
pub(super) const LINKS: &str = "\n## API reference\n\n\
    - [Python](../api/python/sagamesh.html)\n\
    - [TypeScript](../api/typescript/index.html)\n\
    - Rust: [`mesh`](../api/rust/mesh/index.html) and [`contracts`](../api/rust/contracts/index.html)\n";

/// The folder that pins the tools `typedoc` and `pdoc`.
const TOOLS: &str = "libraries/reference";
const TYPESCRIPT_LIBRARY: &str = "libraries/typescript";
const PYTHON_LIBRARY: &str = "libraries/python";

/// Writes the three references into the folder `api` of the site.
pub(super) fn build(tree: &Tree, site: &Path) -> anyhow::Result<()> {
    // The tools run in other folders.
    let api = std::path::absolute(site.join("api"))?;
    fs::create_dir_all(&api).with_context(|| format!("cannot make {}", api.display()))?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    python(&runtime, tree, &api.join("python"))?;
    typescript(&runtime, tree, &api.join("typescript"))?;
    rust(&api.join("rust"))
}

fn python(runtime: &Runtime, tree: &Tree, out: &Path) -> anyhow::Result<()> {
    let tools = runtime.block_on(install::python_packages(read(tree, TOOLS, "requirements.txt")?))?;
    // pdoc imports the modules, so it needs every framework that they adapt.
    let imports = runtime.block_on(install::python_packages(read(tree, PYTHON_LIBRARY, "requirements-dev.txt")?))?;
    let path = std::env::join_paths([tools, imports, tree::root().join(PYTHON_LIBRARY).join("src")])?;
    let mut pdoc = Command::new("python3");
    pdoc.args(["-B", "-m", "pdoc", "--docformat", "google", "--no-show-source", "--output-directory"]).arg(out);
    tree::run(pdoc.args(python_modules(tree)).env("PYTHONPATH", path))
}

/// The package and its public modules. Its `__all__` does not list those, so pdoc would not find them.
fn python_modules(tree: &Tree) -> Vec<String> {
    let source = format!("{PYTHON_LIBRARY}/src/");
    let files = tree.ending(".py").filter_map(|(path, _)| path.strip_prefix(&source)?.strip_suffix(".py"));
    let modules = files.map(|file| file.trim_end_matches("/__init__").replace('/', "."));
    modules.filter(|module| !module.contains("._") && module.matches('.').count() <= 1).collect()
}

fn typescript(runtime: &Runtime, tree: &Tree, out: &Path) -> anyhow::Result<()> {
    // The compiler looks for `node_modules` beside the sources, so work on a copy.
    let copies = sagamesh_testkit::scratch::dir("reference")?;
    let library = copies.path().join(TYPESCRIPT_LIBRARY);
    let tools = copies.path().join(TOOLS);
    copy(tree, TYPESCRIPT_LIBRARY, copies.path())?;
    copy(tree, TOOLS, copies.path())?;
    link_dependencies(runtime, tree, TYPESCRIPT_LIBRARY, &library)?;
    let program = link_dependencies(runtime, tree, TOOLS, &tools)?.join("typedoc/bin/typedoc");

    let manifest: Value = serde_json::from_str(read(tree, TYPESCRIPT_LIBRARY, "package.json")?)?;
    let exports = manifest["exports"].as_object().context("the TypeScript library has no `exports`")?;
    let mut typedoc = Command::new(runtime.block_on(install::node())?);
    typedoc.arg(program).args(exports.values().filter_map(Value::as_str));
    typedoc.args(["--tsconfig", "tsconfig.build.json", "--readme", "none", "--excludeInternal", "--disableSources"]);
    tree::run(typedoc.args(["--validation.notExported", "false", "--out"]).arg(out).current_dir(&library))
}

fn rust(out: &Path) -> anyhow::Result<()> {
    // An earlier `cargo doc` may have left the pages of other crates there.
    tree::run(&mut tree::cargo(&["clean", "--doc"]))?;
    let mut cargo = tree::cargo(&["doc", "--workspace", "--lib", "--no-deps"]);
    cargo.env("RUSTDOCFLAGS", "--deny warnings");
    tree::run(cargo.args(["--features", "sagamesh/cron,sagamesh/openapi,sagamesh/testing"]))?;
    tree::run(Command::new("cp").arg("-R").arg(tree::target().join("doc")).arg(out))
}

fn read<'a>(tree: &'a Tree, folder: &str, name: &str) -> anyhow::Result<&'a str> {
    let path = format!("{folder}/{name}");
    tree.files.get(&path).map(String::as_str).with_context(|| format!("{path} is missing"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_python_modules_are_documented() {
        let tree = Tree::of([
            ("libraries/python/src/sagamesh/__init__.py", ""),
            ("libraries/python/src/sagamesh/_saga.py", ""),
            ("libraries/python/src/sagamesh/django.py", ""),
            ("libraries/python/src/sagamesh/testing/__init__.py", ""),
            ("libraries/python/src/sagamesh/testing/plugin.py", ""),
            ("libraries/python/tests/test_saga.py", ""),
        ]);
        assert_eq!(python_modules(&tree), ["sagamesh", "sagamesh.django", "sagamesh.testing"]);
    }
}
