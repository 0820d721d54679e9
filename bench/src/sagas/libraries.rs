//! Makes a project in the target directory for each system of `bench/libraries`.
//!
//! The libraries are those of the checkout, and are installed anew at each start. The programs can import only what a new project
//! installs: a library would use OpenTelemetry, for example, if it found it.

use std::fmt::Write;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::Context;
use sagamesh_testkit::{Program, install};
use serde_json::json;

use super::databases::BUSINESS;
use super::kind::{Family, Kind, Language};
use super::packages::Python;
use super::system::{NODE_FLAG, finish, meshctl};

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// The dependencies of a new project in TypeScript, besides the library.
const NODE_PACKAGES: [&str; 2] = ["pg", "zod"];

/// How the programs of a language are started.
struct Runtime {
    /// The folder of their sources, in the checkout.
    sources: &'static str,
    /// The command, without the name of the program's file.
    command: Vec<String>,
    extension: &'static str,
    env: Vec<(&'static str, String)>,
}

/// The folder of a system's project.
pub(super) fn project(system: Kind) -> anyhow::Result<PathBuf> {
    Ok(folder()?.join(format!("{system:?}")))
}

fn folder() -> anyhow::Result<PathBuf> {
    Ok(crate::cargo::target()?.join("libraries"))
}

/// Makes the projects of those systems that are on a library.
pub(super) async fn install(systems: &[Kind]) -> anyhow::Result<()> {
    let of = |language| systems.iter().copied().filter(move |system| system.family() == Family::Library(language));
    let languages = [Language::TypeScript, Language::Python].into_iter();
    let languages: Vec<Language> = languages.filter(|language| of(*language).count() > 0).collect();
    let folder = folder()?;
    if !languages.is_empty() && folder.exists() {
        fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    for language in languages {
        let runtime = match language {
            Language::TypeScript => typescript(&folder).await?,
            Language::Python => python(&folder).await?,
        };
        for system in of(language) {
            let project = project(system)?;
            copy(runtime.sources, &["."], &project).await?;
            copy("bench/orchestrators", &["statements"], &project).await?;
            fs::write(project.join("mesh.toml"), runtime.manifest(system)?)?;
            finish(meshctl(&project)?.args(["sync", "--no-build"])).await?;
        }
    }
    Ok(())
}

/// Takes the package that a new project gets.
async fn typescript(folder: &Path) -> anyhow::Result<Runtime> {
    let read = |file: &str| fs::read_to_string(Path::new(CHECKOUT).join("libraries/typescript").join(file));
    let packages = install::node_packages(&read("package.json")?, &read("package-lock.json")?).await?;
    let node = install::node().await?;
    let modules = folder.join("node_modules");
    fs::create_dir_all(modules.join("sagamesh"))?;
    let unpack = r#""$0" meshctl init new --language typescript --no-sync &&
                    tar -xzf new/vendor/*.tgz --strip-components=1 -C node_modules/sagamesh"#;
    finish(Program::new("init", "sh").args(["-c", unpack]).arg(std::env::current_exe()?).current_dir(folder)).await?;
    for name in NODE_PACKAGES {
        symlink(packages.join(name), modules.join(name))?;
    }
    fs::write(folder.join("package.json"), json!({ "type": "module" }).to_string())?;
    Ok(Runtime {
        sources: "bench/libraries/typescript",
        command: vec![node.display().to_string(), NODE_FLAG.to_owned()],
        extension: "ts",
        env: vec![("NODE_ENV", "production".to_owned())],
    })
}

async fn python(folder: &Path) -> anyhow::Result<Runtime> {
    let Python { interpreter, packages } =
        Python::install(include_str!("../../libraries/python/requirements.txt")).await?;
    let library = folder.join("site-packages");
    copy("libraries/python/src", &["sagamesh"], &library).await?;
    Ok(Runtime {
        sources: "bench/libraries/python",
        command: vec![interpreter.display().to_string(), "-S".to_owned()],
        extension: "py",
        env: vec![("PYTHONPATH", format!("{}:{}", library.display(), packages.display()))],
    })
}

impl Runtime {
    /// The project's `mesh.toml`. Strings and lists of them are written alike in JSON and TOML.
    fn manifest(&self, system: Kind) -> anyhow::Result<String> {
        let mut text = "[project]\nname = \"lean\"\n".to_owned();
        for service in BUSINESS {
            let mut command = self.command.clone();
            command.push(format!("{service}.{}", self.extension));
            writeln!(text, "\n[services.{service}]\ncommand = {}", json!(command))?;
            command.push("describe".to_owned());
            writeln!(text, "describe = {}\nsubscribers = \"generated/{service}.toml\"", json!(command))?;
            let switches = system.switches().iter().map(|name| (*name, "1".to_owned()));
            for (name, value) in self.env.iter().cloned().chain(switches) {
                writeln!(text, "env.{name} = {}", json!(value))?;
            }
        }
        Ok(text)
    }
}

/// Copies files and folders from a folder of the checkout into `to`, which it creates.
async fn copy(from: &str, entries: &[&str], to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    let program = Program::new("cp", "cp").arg("-R").args(entries.iter().copied()).arg(to);
    finish(program.current_dir(Path::new(CHECKOUT).join(from))).await
}
