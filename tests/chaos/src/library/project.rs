//! Makes the project of a shop on a library. `meshctl init` and `sync` give it the library and the consumers of a new project.

use std::fs;
use std::path::{Path, PathBuf};

use acceptance::shop::{LibraryProject, Service};
use anyhow::{Context, Result, ensure};
use sagamesh_testkit::install;
use serde_json::json;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::sync::OnceCell;

use crate::schedule::Application;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The bundled packages in CommonJS need `require`.
const BANNER: &str = "--banner:js=const require = (await import('node:module')).createRequire(import.meta.url);";

/// The projects of a suite. Each is made when its first run begins, and no run changes it.
#[derive(Debug, Default)]
pub(crate) struct Projects {
    python: OnceCell<(TempDir, LibraryProject)>,
    typescript: OnceCell<(TempDir, LibraryProject)>,
}

/// How the services of one language are started.
struct Launch {
    interpreter: PathBuf,
    script: PathBuf,
    environment: Vec<(String, String)>,
}

impl Projects {
    /// `None` for the shop in Rust.
    pub(crate) async fn of(&self, application: Application) -> Result<Option<&LibraryProject>> {
        let (_, project) = match application {
            Application::Rust => return Ok(None),
            Application::Python => self.python.get_or_try_init(|| make(application, python)).await?,
            Application::TypeScript => self.typescript.get_or_try_init(|| make(application, typescript)).await?,
        };
        Ok(Some(project))
    }
}

async fn make(
    application: Application,
    build: impl AsyncFn(&Path) -> Result<Launch>,
) -> Result<(TempDir, LibraryProject)> {
    let meshctl = std::env::current_exe().context("find this program's own file")?.with_file_name("meshctl");
    ensure!(meshctl.is_file(), "{} is missing: `cargo xtask chaos` builds it", meshctl.display());
    let home = sagamesh_testkit::scratch::dir("chaos-project")?;
    let folder = home.path().join("shop");
    let init = ["init", "shop", "--service", "orders", "--no-sync", "--language", application.name()];
    finish(Command::new(&meshctl).args(init).current_dir(&home)).await?;
    let launch = build(&folder).await?;
    fs::write(folder.join("mesh.toml"), manifest(&launch))?;
    // The suite applies the project's files alone, so they must declare the streams too.
    fs::create_dir_all(folder.join("nats/streams"))?;
    for file in ["nats/stream.json", "nats/streams/OPS.json"] {
        fs::write(folder.join(file), read(file)?)?;
    }
    finish(Command::new(&meshctl).args(["sync", "--no-build"]).current_dir(&folder)).await?;
    let Launch { interpreter, script, environment } = launch;
    let schema = include_str!("../../libraries/schema.sql");
    Ok((home, LibraryProject { folder, meshctl, interpreter, script, environment, schema }))
}

async fn python(folder: &Path) -> Result<Launch> {
    let packages = install::python_packages(&read("bench/libraries/python/requirements.txt")?).await?;
    let script = folder.join("shop.py");
    fs::write(&script, read("tests/chaos/libraries/shop.py")?)?;
    // `python3` may be a version manager's wrapper, which needs variables that the services do not get.
    let interpreter = finish(Command::new("python3").args(["-c", "import sys; print(sys.executable)"])).await?;
    finish(Command::new("sh").args(["-c", "python3 -m zipfile -e vendor/*.whl library"]).current_dir(folder)).await?;
    let path = format!("{}:{}", folder.join("library").display(), packages.display());
    Ok(Launch { interpreter: interpreter.trim().into(), script, environment: vec![("PYTHONPATH".to_owned(), path)] })
}

/// Bundles the program, because a run starts it about ten times, and one file loads faster than hundreds.
async fn typescript(folder: &Path) -> Result<Launch> {
    let manifest = read("libraries/typescript/package.json")?;
    let packages = install::node_packages(&manifest, &read("libraries/typescript/package-lock.json")?).await?;
    let node = install::node().await?;
    fs::write(folder.join("shop.ts"), read("tests/chaos/libraries/shop.ts")?)?;
    let unpack = "tar -xzf vendor/*.tgz && mkdir node_modules && mv package node_modules/sagamesh";
    finish(Command::new("sh").args(["-c", unpack]).current_dir(folder)).await?;
    let mut bundle = Command::new(&node);
    bundle.arg(packages.join("esbuild/bin/esbuild")).env("NODE_PATH", &packages).current_dir(folder);
    bundle.args(["shop.ts", "--outfile=shop.mjs", "--bundle", "--platform=node", "--format=esm", BANNER]);
    finish(&mut bundle).await?;
    Ok(Launch { interpreter: node, script: folder.join("shop.mjs"), environment: Vec::new() })
}

/// The project's `mesh.toml`. Strings and lists of them are written alike in JSON and TOML.
fn manifest(Launch { interpreter, script, environment }: &Launch) -> String {
    let mut text = "[project]\nname = 'shop'\n".to_owned();
    for service in Service::ALL {
        text += &format!("[services.{service}]\nsubscribers = 'generated/{service}.toml'\n");
        text += &format!("command = {}\n", json!([interpreter, script]));
        text += &format!("describe = {}\n", json!([interpreter, script, "describe"]));
        text += &format!("env.SERVICE = '{service}'\n");
        for (name, value) in environment {
            text += &format!("env.{name} = {}\n", json!(value));
        }
    }
    text
}

fn read(file: &str) -> Result<String> {
    fs::read_to_string(Path::new(CHECKOUT).join(file)).with_context(|| format!("read {file}"))
}

/// Runs a command that must succeed, and returns its output.
async fn finish(command: &mut Command) -> Result<String> {
    let line = format!("{:?}", command.as_std());
    let output = command.kill_on_drop(true).output().await.with_context(|| format!("run {line}"))?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{line} failed:\n{printed}{}", String::from_utf8_lossy(&output.stderr));
    Ok(printed)
}
