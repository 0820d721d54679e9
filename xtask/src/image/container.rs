//! Runs an image's program as a container runtime would: as PID 1, with the image as its root file system.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Program, TlsFiles, wait};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::tree;

/// How long start-up or shutdown may take on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);
/// How quickly a process with no work in flight must exit.
const END_MAX: Duration = Duration::from_secs(2);
/// The grace period for in-flight work after SIGTERM. There is no such work, so a program that waits this long mishandles the
/// signal.
const DRAIN_SECONDS: &str = "600";
/// The `unshare` flags that run the program as PID 1 in new mount and PID namespaces.
const UNSHARE_FLAGS: [&str; 4] = ["--mount", "--pid", "--fork", "--kill-child"];
/// Container runtimes provide `/etc/hosts`. The image has no resolver library, so the program must read it itself.
const HOSTS: &str = "127.0.0.1 localhost\n";
/// Mounts the folders that come before `--` at their own paths, then replaces the shell with the program.
const ENTER: &str =
    r#"until [ "$1" = -- ]; do mount --rbind "$1" "$0$1" || exit; shift; done; shift; exec chroot "$@""#;

/// The program's only dependency: a nats-server with mutual TLS.
pub(super) struct Broker(Nats);

impl Broker {
    pub(super) async fn start() -> anyhow::Result<Broker> {
        let nats = Nats::start(NatsOptions::new().mutual_tls()).await?;
        nats.apply(tree::root().join("nats")).await?;
        Ok(Broker(nats))
    }

    /// The CA that signed the server's certificate. It is added to the image's CA bundle, so a successful connection proves
    /// that the program reads the bundle.
    pub(super) fn authority(&self) -> anyhow::Result<String> {
        Ok(fs::read_to_string(&self.files()?.authority)?)
    }

    fn files(&self) -> anyhow::Result<&TlsFiles> {
        self.0.tls_files().context("a nats-server without TLS")
    }

    /// Starts the program, waits until it is ready, and checks that it exits promptly on SIGTERM.
    pub(super) async fn run(&self, root: &Path, program: &str) -> anyhow::Result<()> {
        let files = self.files()?;
        let certificate = fs::read_to_string(&files.certificate)?;
        let key = fs::read_to_string(&files.key)?;
        for (file, text) in [("client.crt", &certificate[..]), ("client.key", &key[..]), ("etc/hosts", HOSTS)] {
            fs::write(root.join(file), text)?;
            fs::set_permissions(root.join(file), Permissions::from_mode(0o444))?;
        }
        let url = self.0.url().replace("nats://127.0.0.1", "tls://localhost");
        ensure!(url.contains("localhost"), "the server's URL does not use localhost: {url}");
        let serve = contained(root, program, &[])?
            .arg("/app")
            .env("MESH_LISTEN", "127.0.0.1:0")
            .env("MESH_LOG_FORMAT", "json")
            .env("MESH_DRAIN_SECONDS", DRAIN_SECONDS)
            .env("MESH_NATS_URL", url)
            .env("MESH_NATS_CERT", "/client.crt")
            .env("MESH_NATS_KEY", "/client.key")
            .env("NOTIFICATIONS_SMTP_URL", "smtp://127.0.0.1:1")
            .env("NOTIFICATIONS_FROM", "shop@example.org")
            .env("NOTIFICATIONS_CUSTOMER_DOMAIN", "example.org");
        let serving = ChildProcess::spawn(serve)?;
        let ready = wait::until("the container to be ready", TIMEOUT, || async {
            match serving.exit_status() {
                Some(status) => Ok(Err(anyhow!("{program} ended with {status}"))),
                None => ready(&serving).await.map(Ok),
            }
        });
        ready.await.map_err(Into::into).flatten().with_context(|| serving.log_tail(20))?;
        let asked = Instant::now();
        // PID 1 receives only the signals for which it has installed a handler.
        serving.term_children();
        let status = serving.wait_exit(TIMEOUT).await.context("SIGTERM does not end the program")?;
        ensure!(status.success(), "{program} ended with {status}: {}", serving.log_tail(20));
        let took = asked.elapsed();
        ensure!(took < END_MAX, "{program} had no work in flight and took {took:?} to end: {}", serving.log_tail(20));
        println!(
            "{program}: static, resolves names, uses the image's CA bundle, ended {} ms after SIGTERM",
            took.as_millis()
        );
        Ok(())
    }
}

/// The command that runs its further arguments chrooted into an image, which gets the `shared` folders of this
/// machine and, as from a container runtime, `/dev`. A non-root caller becomes root in a new user namespace.
pub(super) fn contained(root: &Path, name: &str, shared: &[PathBuf]) -> anyhow::Result<Program> {
    let (user, becomes): (&[&str], &[&str]) = match is_root(root)? {
        true => (&[], &["--userspec=65532:65532"]),
        false => (&["--user", "--map-root-user"], &[]),
    };
    fs::create_dir_all(root.join("dev"))?;
    let contained = Program::new(name, "unshare").args(user).args(UNSHARE_FLAGS).args(["sh", "-c", ENTER]).arg(root);
    Ok(contained.args(shared).args(["/dev", "--"]).args(becomes).arg(root).clear_env())
}

/// Whether this process runs as root, judging by the owner of a file that it created.
pub(super) fn is_root(made: &Path) -> anyhow::Result<bool> {
    Ok(fs::metadata(made)?.uid() == 0)
}

/// Checks `/readyz` at the address that the program logged.
async fn ready(serving: &ChildProcess) -> Result<(), String> {
    let log = serving.log_tail(1_000);
    let starting = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let address = starting.into_iter().find_map(|line| line["address"].as_str().map(str::to_owned));
    let address = address.ok_or("it does not listen yet")?;
    let ask = async {
        let mut stream = TcpStream::connect(&address).await?;
        stream.write_all(format!("GET /readyz HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.map(|_| answer)
    };
    let answer = ask.await.map_err(|error: std::io::Error| error.to_string())?;
    if answer.lines().next().is_some_and(|status| status.contains(" 200 ")) { Ok(()) } else { Err(answer) }
}
