//! The folder of a project in another language, and waits on its databases.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::Duration;

use sqlx::{AssertSqlSafe, PgPool};
use tempfile::TempDir;
use testkit::{Program, install, wait};
use tokio::process::Command;

use crate::any_project::travel::{Ran, checkout, run};

pub(crate) const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");
/// The timeout of every wait; only a failing test reaches it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);
pub(crate) const SECRET: &str = "whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";

/// A project's folder, on a machine whose Cargo does not work.
pub(crate) struct Project {
    pub(crate) root: PathBuf,
    pub(crate) variables: Vec<(&'static str, OsString)>,
    pub(crate) home: TempDir,
    /// Today's `meshctl`, unless a test records what a release writes.
    pub(crate) meshctl: PathBuf,
}

impl Project {
    /// An empty folder.
    pub(crate) fn new() -> Self {
        let home = testkit::scratch::dir("sidecar").unwrap();
        let root = home.path().join("polyglot");
        fs::create_dir(&root).unwrap();
        let variables = vec![("CARGO", "false".into()), ("MESH_WEBHOOK_SECRET", SECRET.into())];
        Self { root, variables, home, meshctl: MESHCTL.into() }
    }

    /// An empty folder, with the dependencies of an npm package and of requirements files of the checkout.
    pub(crate) async fn with_packages(package: &str, requirements: &[String]) -> Self {
        let mut project = Self::new();
        let home = project.home.path();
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
        project.variables.extend([
            ("PATH", std::env::join_paths(path).unwrap()),
            ("PYTHONPATH", python.unwrap().into()),
            // A test starts its programs many times, and compiling is much of a start.
            ("PYTHONDONTWRITEBYTECODE", "".into()),
            ("NODE_COMPILE_CACHE", home.join("compiled").into()),
        ]);
        project
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.root.join(file)).unwrap()
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.root.join(file).parent().unwrap()).unwrap();
        fs::write(self.root.join(file), text).unwrap();
    }

    pub(crate) fn replace(&self, file: &str, from: &str, to: &str) {
        let text = fs::read_to_string(self.root.join(file)).unwrap();
        assert!(text.contains(from), "{file} has no {from}");
        fs::write(self.root.join(file), text.replace(from, to)).unwrap();
    }

    pub(crate) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.envs(self.variables.clone()).current_dir(&self.root).kill_on_drop(true);
        command
    }

    pub(crate) async fn expect(&self, code: i32, line: &str) -> Ran {
        let mut command = self.command(&self.meshctl);
        command.args(line.split(' '));
        let ran = run(command).await;
        assert_eq!(ran.code, code, "{line}: {}{}", ran.out, ran.err);
        ran
    }

    /// A `meshctl` that keeps running.
    pub(crate) fn program(&self, line: &str) -> Program {
        let program = Program::new("meshctl", &self.meshctl).args(line.split(' ')).current_dir(&self.root);
        self.variables.iter().fold(program, |program, (name, value)| program.env(name, value))
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        // Under root, `dev` keeps PostgreSQL's data where its account can reach it.
        let _ = fs::read_link(self.home.path().join("state/postgres")).map(fs::remove_dir_all);
    }
}

pub(crate) async fn execute(pool: &PgPool, sql: &str) {
    sqlx::raw_sql(AssertSqlSafe(sql)).execute(pool).await.unwrap();
}

/// Waits until a query's one value has this text.
pub(crate) async fn until(pool: &PgPool, sql: &str, expected: impl ToString) {
    let expected = expected.to_string();
    let reached = wait::until(sql, PATIENCE, || async {
        let query = sqlx::query_scalar::<_, Option<String>>(AssertSqlSafe(format!("select ({sql})::text")));
        let found = query.fetch_one(pool).await.unwrap().unwrap_or_default();
        if found == expected { Ok(()) } else { Err(format!("{found:?} instead of {expected:?}")) }
    });
    reached.await.unwrap();
}
