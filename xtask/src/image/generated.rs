//! Builds the Dockerfiles of `meshctl init` for applications with an ORM, and runs each as the chart `service` does.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, anyhow, ensure};
use sagamesh_testkit::{ChildProcess, Postgres, PostgresOptions, Program, install, wait};
use serde_json::Value;
use sqlx::{Connection, PgConnection};

use super::archive::USER;
use super::base;
use super::builder::{Builder, without_daemon};
use super::container::{TIMEOUT, contained};
use super::layout::Layout;
use crate::tree;

/// A new project with the service `shop`, and the files of `generated/NAME` in place of its own.
struct Application {
    name: &'static str,
    language: &'static str,
    /// Adds the ORM to the project's manifest, as the ORM's manual says.
    add: &'static str,
    /// The `migrate` of `docs/guides/existing-application.md`.
    migrate: &'static [&'static str],
    /// A value for the image's `COMMAND`, which is tried after the default.
    command: Option<&'static str>,
}

const APPLICATIONS: [Application; 2] = [
    Application {
        name: "django",
        language: "python",
        add: r"printf 'django>=5.2,<6\ngunicorn\n' >> requirements.txt",
        migrate: &[".venv/bin/python", "manage.py", "migrate"],
        command: Some("gunicorn wsgi --bind $MESH_LISTEN"),
    },
    Application {
        name: "drizzle",
        language: "typescript",
        add: "npm pkg set dependencies.drizzle-orm=0.45.4 devDependencies.drizzle-kit=0.31.11",
        migrate: &["npx", "drizzle-kit", "migrate"],
        command: None,
    },
];

/// The means of every application's trial.
struct Trial {
    meshctl: PathBuf,
    builder: Builder,
    postgres: Postgres,
    /// The folders that the base image takes from this machine.
    shared: Vec<PathBuf>,
}

/// An unpacked image.
struct Unpacked {
    root: PathBuf,
    config: Value,
}

pub(super) fn run(meshctl: Option<&Path>) -> anyhow::Result<()> {
    let meshctl = meshctl.map_or_else(build_meshctl, |given| Ok(given.canonicalize()?))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let work = sagamesh_testkit::scratch::dir("images")?;
        let builder = without_daemon(install::buildah_for_run().await?, work.path())?;
        let builder = builder.configured(settings(work.path())?);
        let shared = base::build(&builder, &work.path().join("base")).await?;
        let trial = Trial { meshctl, builder, postgres: Postgres::start(PostgresOptions::new()).await?, shared };
        for application in &APPLICATIONS {
            let image = trial.build(application, &work.path().join(application.name))?;
            trial.deploy(application, &image).await.context(application.name)?;
            println!("{}: the image migrates and serves as {USER}, and ends on SIGTERM", application.name);
        }
        Ok(())
    })
}

/// Writes the `containers.conf` with which Buildah can execute a `RUN` inside another container.
fn settings(work: &Path) -> anyhow::Result<PathBuf> {
    // Buildah looks for this helper, and never runs it, since a chroot has the machine's own network.
    symlink("/bin/false", work.join("netavark"))?;
    // Its default limits are above those of many machines.
    let limits = r#"default_ulimits = ["nofile=4096:4096", "nproc=8192:8192"]"#;
    let file = work.join("containers.conf");
    fs::write(&file, format!("[containers]\n{limits}\n[engine]\nhelper_binaries_dir = [{work:?}]\n"))?;
    Ok(file)
}

fn build_meshctl() -> anyhow::Result<PathBuf> {
    let build = ["build", "--locked", "--workspace", "--features", "sagamesh-meshctl/workspace", "--bin", "meshctl"];
    tree::run(&mut tree::cargo(&build))?;
    Ok(tree::target().join("debug/meshctl"))
}

impl Trial {
    fn build(&self, application: &Application, work: &Path) -> anyhow::Result<Unpacked> {
        let project = tree::with_folder(work.join("shop"))?;
        let layout = work.join("image");
        let init = ["init", "shop", "--service", "shop", "--no-sync", "--language", application.language];
        tree::output(Command::new(&self.meshctl).args(init).current_dir(work))?;
        let files = tree::root().join("xtask/src/image/generated").join(application.name);
        let extend = format!(r#"cp -R "$0/." . && {}"#, application.add);
        tree::output(Command::new("sh").args(["-c", &extend]).arg(files).current_dir(&project))?;

        let name = format!("localhost/shop/{}:trial", application.name);
        let volumes = Vec::from_iter(self.shared.iter().map(|folder| format!("--volume={0}:{0}:ro", folder.display())));
        let context = project.to_string_lossy();
        let mut build = vec!["build", "--from", base::NAME, "--build-arg", "SERVICE=shop", "--tag", &name];
        build.extend(volumes.iter().map(String::as_str).chain([&*context]));
        self.builder.run(&build)?;
        self.builder.run(&[
            "push",
            "--quiet",
            "--disable-compression",
            &name,
            &format!("oci:{}:latest", layout.display()),
        ])?;

        let layout = Layout::new(layout);
        let root = work.join("root");
        let image = layout.images()?.pop().context("the build has left no image")?;
        layout.unpack(&image, &root)?;
        let config = layout.config(&image)?["config"].take();
        ensure!(config["User"] == USER, "the image runs as {}, the charts as {USER}", config["User"]);
        Ok(Unpacked { root, config })
    }

    /// Runs both migrations, and then the program with each of its commands.
    async fn deploy(&self, application: &Application, image: &Unpacked) -> anyhow::Result<()> {
        let name = application.name;
        self.postgres.create_role_database(name, name).await?;
        let url = self.postgres.url_for(name, name);
        tree::output(Command::new(&self.meshctl).args(["sidecar", "shop", "migrate"]).env("MESH_DATABASE_URL", &url))?;
        let database = format!("MESH_DATABASE_URL={url}");
        let migrating = ChildProcess::spawn(self.container(image)?.arg(&database).args(application.migrate))?;
        let status = migrating.wait_exit(TIMEOUT).await?;
        ensure!(status.success(), "the migration ended with {status}: {}", migrating.log_tail(20));

        let mut db = PgConnection::connect(&url).await?;
        for (orders, command) in (1_i64..).zip([None].into_iter().chain(application.command.map(Some))) {
            let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
            let program = self.container(image)?.arg(&database).arg(format!("MESH_LISTEN={address}"));
            let program = program.args(command.map(|command| format!("COMMAND={command}")));
            let serving = ChildProcess::spawn(program.args(strings(&image.config["Cmd"])))?;
            place_order(&serving, &format!("http://{address}/orders"), orders)
                .await
                .with_context(|| serving.log_tail(20))?;
            let events: i64 = sqlx::query_scalar("select count(*) from mesh.outbox").fetch_one(&mut db).await?;
            ensure!(events == orders, "{orders} orders have left {events} events");
            serving.term_children();
            serving.wait_exit(TIMEOUT).await.context("SIGTERM does not end the program")?;
        }
        Ok(())
    }

    /// The command that takes further variables, and then a program to run in the image.
    fn container(&self, Unpacked { root, config }: &Unpacked) -> anyhow::Result<Program> {
        let shared = [&self.shared[..], &[PathBuf::from("/proc")]].concat();
        let folder = config["WorkingDir"].as_str().unwrap_or("/");
        let entered = contained(root, "container", &shared)?.args(["/usr/bin/env", "-i", "-C", folder]);
        Ok(entered.args(strings(&config["Env"])))
    }
}

/// Its operation writes a row of the ORM's table, and publishes an event.
async fn place_order(serving: &ChildProcess, url: &str, number: i64) -> anyhow::Result<()> {
    let body = format!(r#"{{"name": "order-{number}"}}"#);
    let answered = wait::until("the program to listen", TIMEOUT, || async {
        if let Some(status) = serving.exit_status() {
            return Ok(Err(anyhow!("the program ended with {status}")));
        }
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--max-time", "60", "--write-out", "%{http_code}"]);
        tree::output(curl.args(["--json", &body, url])).map(Ok)
    });
    let answer = answered.await??;
    ensure!(answer == "204", "the program answered {answer}");
    Ok(())
}

fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}
