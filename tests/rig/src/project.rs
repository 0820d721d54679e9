//! A project's folder, and the commands that a test runs in it.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use sagamesh_testkit::{Nats, NatsOptions, Postgres, PostgresOptions, Program, install, wait};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

use crate::command::{self, Arguments, Ran};
use crate::{PATIENCE, checkout};

/// The secret with which a sidecar signs its requests in a [`Project::without_cargo`].
pub const SECRET: &str = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";

/// A project's folder. A clone refers to the same folder, and has its own variables.
#[derive(Debug, Clone)]
pub struct Project {
    /// The folder in which commands run.
    pub root: PathBuf,
    /// The variables that every command gets.
    pub variables: Vec<(&'static str, OsString)>,
    /// A temporary folder for what is not part of the project. It is removed with the last clone.
    pub home: Arc<TempDir>,
    /// Today's `meshctl`, unless a test records what a release writes.
    pub meshctl: PathBuf,
    /// The flags that end every command of `meshctl`.
    pub(crate) flags: Vec<OsString>,
}

impl Project {
    /// An empty folder of this name, inside [`Project::home`].
    pub fn new(name: &str) -> Self {
        let mut project = Self::at(name);
        project.root = project.home.path().join(name);
        fs::create_dir(&project.root).unwrap();
        project
    }

    /// A project that exists already, such as an example.
    pub fn at(root: impl Into<PathBuf>) -> Self {
        let home = Arc::new(sagamesh_testkit::scratch::dir("project").unwrap());
        let meshctl = command::meshctl_program();
        Self { root: root.into(), variables: Vec::new(), home, meshctl, flags: Vec::new() }
    }

    /// An empty folder for a project in another language, on a machine whose Cargo does not work.
    pub fn without_cargo() -> Self {
        Self::new("polyglot").env("CARGO", "false").env("MESH_WEBHOOK_SECRET", SECRET)
    }

    /// Like [`Project::without_cargo`], with the dependencies of an npm package and of requirements files of the checkout.
    pub async fn with_packages(package: &str, requirements: &[String]) -> Self {
        let project = Self::without_cargo();
        let home = project.home.path().to_owned();
        let read = |file: &str| fs::read_to_string(checkout(file)).unwrap();
        let [manifest, lock] = ["package.json", "package-lock.json"].map(|file| read(&format!("{package}/{file}")));
        let modules = install::node_packages(&manifest, &lock).await;
        symlink(modules.unwrap(), home.join("node_modules")).unwrap();
        let python = install::python_packages(&requirements.iter().map(|file| read(file)).collect::<String>()).await;
        let inherited = std::env::var_os("PATH").unwrap();
        // Only Node.js is put first: its folder may hold another Python.
        fs::create_dir(home.join("bin")).unwrap();
        symlink(install::node().await.unwrap(), home.join("bin/node")).unwrap();
        let path =
            [home.join("bin"), home.join("node_modules/.bin")].into_iter().chain(std::env::split_paths(&inherited));
        project
            .env("PATH", std::env::join_paths(path).unwrap())
            .env("PYTHONPATH", python.unwrap())
            // A test starts its programs many times, and compiling is much of a start.
            .env("PYTHONDONTWRITEBYTECODE", "")
            .env("NODE_COMPILE_CACHE", home.join("compiled"))
    }

    /// Adds a variable.
    pub fn env(mut self, name: &'static str, value: impl Into<OsString>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    /// Copies the contents of a folder of the checkout into the project, without the packages that are installed there.
    pub async fn copy_from(&self, folder: &str) {
        let mut copy = self.command("sh");
        copy.args(["-c", r#"tar -cC "$0" --exclude=node_modules --exclude=.venv . | tar -x"#]).arg(checkout(folder));
        command::expect(0, copy).await;
    }

    /// Starts servers without `meshctl dev`, creates one service's database, and gives the project the variables of both.
    pub async fn start_servers(&mut self, service: &str) -> (Nats, Postgres) {
        let nats = NatsOptions::new().default_sync();
        let postgres = PostgresOptions::new().without_fsync();
        let (nats, postgres) = tokio::try_join!(Nats::start(nats), Postgres::start(postgres)).unwrap();
        postgres.create_role_database(service, service).await.unwrap();
        self.variables.push(("MESH_NATS_URL", nats.url().into()));
        self.variables.push(("MESH_DATABASE_URL", postgres.url_for(service, service).into()));
        (nats, postgres)
    }

    /// Writes a dump of a whole database in the custom format.
    pub async fn dump(&self, url: &str, file: &str) {
        let mut dump = self.command(sagamesh_testkit::install::postgres().await.unwrap().directory.join("pg_dump"));
        dump.args(["--format=custom", "--file", file, url]);
        crate::expect(0, dump).await;
    }

    /// The whole path of a file, for the arguments of a command.
    pub fn path(&self, file: &str) -> String {
        self.root.join(file).to_str().unwrap().to_owned()
    }

    /// The text of a file.
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.root.join(file)).unwrap()
    }

    /// Writes a file, and creates its folder if need be.
    pub fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.root.join(file).parent().unwrap()).unwrap();
        fs::write(self.root.join(file), text).unwrap();
    }

    /// Replaces every occurrence of a text, of which the file has to have one.
    pub fn replace(&self, file: &str, from: &str, to: &str) {
        let text = self.read(file);
        assert!(text.contains(from), "{file} has no {from}");
        self.write(file, &text.replace(from, to));
    }

    /// A command of any program, in the project's folder and with its variables.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.envs(self.variables.clone()).current_dir(&self.root).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// A command of `meshctl`.
    pub fn meshctl(&self, arguments: &(impl Arguments + ?Sized)) -> Command {
        let mut command = self.command(&self.meshctl);
        command.args(arguments.words()).args(&self.flags);
        command
    }

    /// A `meshctl` that keeps running.
    pub fn program(&self, line: &str) -> Program {
        let program = Program::new("meshctl", &self.meshctl).args(line.words()).args(&self.flags);
        self.variables.iter().fold(program.current_dir(&self.root), |program, (name, value)| program.env(name, value))
    }

    /// Runs `meshctl`, whatever its exit code.
    pub async fn run(&self, arguments: &(impl Arguments + ?Sized)) -> Ran {
        command::run(self.meshctl(arguments)).await
    }

    /// Runs `meshctl`, which has to exit with `code`.
    pub async fn expect(&self, code: i32, arguments: &(impl Arguments + ?Sized)) -> Ran {
        command::expect(code, self.meshctl(arguments)).await
    }

    /// Like [`Project::expect`], with `--json`. Returns the report.
    pub async fn json(&self, code: i32, arguments: &(impl Arguments + ?Sized)) -> Value {
        self.expect(code, &[arguments.words(), vec!["--json"]].concat()).await.out.parse().unwrap()
    }

    /// Repeats a command of `meshctl` until `is_ready` accepts the run, and returns that run.
    pub async fn until(&self, line: &str, is_ready: impl Fn(&Ran) -> bool) -> Ran {
        let ready = wait::until(line, PATIENCE, || async {
            let ran = self.run(line).await;
            if is_ready(&ran) { Ok(ran) } else { Err(ran.printed()) }
        });
        ready.await.unwrap()
    }

    /// Like [`crate::until_printed`], for a command of `meshctl`.
    pub async fn until_printed(&self, line: &str, expected: &str) -> (i32, String) {
        command::until_printed(|| self.meshctl(line), expected).await
    }
}
