//! Starts and restarts a PostgreSQL server.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, Connection, PgConnection};
use tempfile::TempDir;
use tokio::time::Instant;

use super::data::{self, SUPERUSER};
use super::options::PostgresOptions;
use crate::account::{self, Account};
use crate::clock::AdjustableClock;
use crate::disk::SmallDisk;
use crate::error::{Error, Result};
use crate::install::{self, PostgresPrograms};
use crate::port::Port;
use crate::process::{ChildProcess, Program};
use crate::scratch::{self, Home};
use crate::tls::TlsFiles;
use crate::wait;

/// How long a server may take until it answers, recovery included.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// How long a restart is retried while the previous server's children or another process on the port block it.
const RETRY_LIMIT: Duration = Duration::from_secs(60);
/// How many ports the first start tries.
const PORTS_MAX: usize = 5;
/// The data directory, on its disk or in the home.
const DATA: &str = "data";

/// Everything that is needed to start the server.
#[derive(Debug)]
pub(super) struct Launcher {
    pub(super) programs: PostgresPrograms,
    pub(super) account: Option<Account>,
    pub(super) options: PostgresOptions,
    pub(super) port: Port,
    /// Not in the home: the path of a socket must be short.
    pub(super) socket: TempDir,
    pub(super) disk: Option<SmallDisk>,
    pub(super) clock: Option<AdjustableClock>,
    home: Home,
    pub(super) tls: Option<TlsFiles>,
}

impl Launcher {
    pub(super) async fn prepare(programs: PostgresPrograms, options: PostgresOptions) -> Result<Launcher> {
        let home = Home::open(options.home.as_deref(), "postgres", options.is_in_memory())?;
        let disk = match options.disk_bytes {
            Some(bytes) => Some(SmallDisk::mount(&home.path().join("disk"), bytes).await?),
            None => None,
        };
        install::blocking(move || Launcher::on(home, disk, programs, options)).await
    }

    /// Makes what the server needs, unless it is there.
    fn on(
        home: Home,
        disk: Option<SmallDisk>,
        programs: PostgresPrograms,
        options: PostgresOptions,
    ) -> Result<Launcher> {
        let account = account::for_postgres()?;
        let socket = scratch::dir("socket")?;
        let hand_over = || Error::io("hand directories over to the account that runs PostgreSQL");
        data::own(socket.path(), account.as_ref()).map_err(hand_over())?;
        if let Home::Scratch(home) = &home {
            data::own(home.path(), account.as_ref()).map_err(hand_over())?;
        }
        let tls = home.path().join("tls");
        let clock = options.adjustable_clock.then(|| AdjustableClock::new(home.path().join("clock"))).transpose()?;
        let port = Port::given_or_reserved(options.port)?;
        let mut launcher = Launcher { programs, account, options, port, socket, disk, clock, home, tls: None };
        let account = launcher.account.as_ref();
        let mutual_tls = launcher.options.mutual_tls;
        data::prepare(&launcher.data(), &launcher.programs, account, mutual_tls)?;
        launcher.tls = mutual_tls.then(|| data::certificates(&tls, account)).transpose()?;
        Ok(launcher)
    }

    /// The data directory, as processes other than the server see it.
    pub(super) fn data(&self) -> PathBuf {
        self.disk.as_ref().map_or_else(|| self.home.path().to_owned(), SmallDisk::seen_from_outside).join(DATA)
    }

    fn program(&self) -> Program {
        let fsync = if self.options.without_fsync { "off" } else { "on" };
        let mut settings = vec![
            format!("listen_addresses={}", Ipv4Addr::LOCALHOST),
            format!("port={}", self.port.number()),
            format!("unix_socket_directories={}", self.socket.path().display()),
            format!("fsync={fsync}"),
            format!("full_page_writes={fsync}"),
            // Files in the data directory, which go with it even when the server was killed.
            "dynamic_shared_memory_type=mmap".to_owned(),
            "shared_buffers=16MB".to_owned(),
            "max_connections=200".to_owned(),
            "log_min_messages=warning".to_owned(),
        ];
        if self.options.is_in_memory() {
            // The data is in memory, so keep the WAL small.
            settings.extend(["min_wal_size=32MB".to_owned(), "max_wal_size=64MB".to_owned()]);
            if self.programs.version.major >= 18 {
                // Reads from memory do not wait, so workers for them would only be three more processes.
                settings.push("io_method=sync".to_owned());
            }
        }
        // The passwords are 256 random bits. Stretching them at each connect would take a tenth of the cores.
        let unstretched =
            if self.programs.version.major >= 16 { "scram_iterations=1" } else { "password_encryption=md5" };
        settings.push(unstretched.to_owned());
        if let Some(tls) = &self.tls {
            let file = |name: &str, file: &Path| format!("{name}={}", file.display());
            settings.extend([
                "ssl=on".to_owned(),
                file("ssl_ca_file", &tls.authority),
                file("ssl_cert_file", &tls.server_certificate),
                file("ssl_key_file", &tls.server_key),
            ]);
        }
        settings.extend(self.options.settings.iter().map(|(name, value)| format!("{name}={value}")));
        let mut program = Program::new("postgres", self.programs.directory.join("postgres"))
            .arg("-D")
            .arg(self.disk.as_ref().map_or(self.home.path(), SmallDisk::directory).join(DATA))
            .log_to(self.home.path().join("postgres.log"))
            .current_dir("/")
            // On macOS, a server without a locale refuses to start. The log that is searched below is then in English, too.
            .env("LC_ALL", "C")
            .run_as(self.account.clone())
            .end_with_quit();
        for setting in settings {
            program = program.arg("-c").arg(setting);
        }
        if let Some(clock) = &self.clock {
            program = clock.given_to(program);
        }
        let Some(disk) = &self.disk else { return program };
        if !account::is_root() {
            // A non-root user who mounts a disk is root inside its namespace, and PostgreSQL refuses to run as root.
            let somebody = ["--user", "--map-user=1000", "--map-group=1000"];
            program = program.started_by("unshare", somebody.map(str::to_owned).into());
        }
        disk.seen_by(program)
    }

    /// Starts the server for the first time. If the port has been taken and the caller did not choose it, picks another.
    pub(super) async fn launch_anywhere(&mut self) -> Result<ChildProcess> {
        for _ in 1..PORTS_MAX {
            match self.attempt().await {
                Err(Error::Exited { log, .. }) if self.options.port.is_none() && port_is_taken(&log) => {
                    self.port = Port::reserve()?;
                }
                outcome => return outcome,
            }
        }
        self.attempt().await
    }

    /// Starts the server on its port and waits until it answers.
    pub(super) async fn launch(&self) -> Result<ChildProcess> {
        let deadline = Instant::now() + RETRY_LIMIT;
        loop {
            match self.attempt().await {
                Err(Error::Exited { log, .. })
                    if (port_is_taken(&log) || remains_are_left(&log)) && Instant::now() < deadline =>
                {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn attempt(&self) -> Result<ChildProcess> {
        let server = ChildProcess::spawn(self.program())?;
        self.ready(&server).await?;
        Ok(server)
    }

    pub(super) async fn ready(&self, server: &ChildProcess) -> Result<()> {
        let answer = wait::until("an answer from PostgreSQL", READY_LIMIT, || async {
            if let Some(status) = server.exit_status() {
                return Ok(Err(server.exited(status)));
            }
            match self.connect().await {
                Ok(connection) => connection.close().await.map(Ok),
                Err(error) => Err(error),
            }
        });
        answer.await.map_err(|timed_out| server.not_ready(timed_out))?
    }

    /// Connects as superuser over the Unix socket, which is always ours, even if another process holds the port.
    pub(super) async fn connect(&self) -> sqlx::Result<PgConnection> {
        let options = PgConnectOptions::new_without_pgpass()
            .socket(self.socket.path())
            .port(self.port.number())
            .username(SUPERUSER)
            .database("postgres");
        options.connect().await
    }
}

impl Drop for Launcher {
    fn drop(&mut self) {
        if matches!(self.home, Home::Scratch(_)) {
            data::remove_remains(&self.data());
        }
    }
}

/// Whether a start failed because another process holds the port.
fn port_is_taken(log: &str) -> bool {
    log.contains("could not bind")
}

/// Whether a start failed because children of a killed server have not noticed its end yet.
fn remains_are_left(log: &str) -> bool {
    log.contains("pre-existing shared memory block") || log.contains("lock file \"postmaster.pid\" already exists")
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::install;

    async fn launcher(options: PostgresOptions) -> (Launcher, TcpListener) {
        let programs = install::postgres().await.unwrap();
        let launcher = Launcher::prepare(programs, options).await.unwrap();
        let stranger = TcpListener::bind((Ipv4Addr::LOCALHOST, launcher.port.number())).unwrap();
        (launcher, stranger)
    }

    #[tokio::test]
    async fn a_first_start_picks_another_port_when_its_own_is_taken() {
        let (mut launcher, stranger) = launcher(PostgresOptions::new().without_fsync()).await;
        let _server = launcher.launch_anywhere().await.unwrap();
        assert_ne!(launcher.port.number(), stranger.local_addr().unwrap().port());
    }

    #[tokio::test]
    async fn data_on_disk_stays_out_of_memory_without_fsync() {
        let (launcher, _) = launcher(PostgresOptions::new().without_fsync().on_disk()).await;
        assert!(launcher.data().starts_with(crate::guard::scratch().unwrap().disk));
    }

    #[tokio::test]
    async fn a_port_of_the_caller_is_not_replaced() {
        let free = Port::reserve().unwrap().number();
        let (mut launcher, _stranger) = launcher(PostgresOptions::new().without_fsync().port(free)).await;
        let error = launcher.launch_anywhere().await.unwrap_err();
        assert!(matches!(&error, Error::Exited { log, .. } if log.contains("Address already in use")), "{error}");
    }

    #[tokio::test]
    async fn a_restart_waits_for_its_port() {
        let (launcher, stranger) = launcher(PostgresOptions::new().without_fsync()).await;
        let leave = async {
            wait::until("the first attempt to fail", READY_LIMIT, || async {
                let log = std::fs::read_to_string(launcher.home.path().join("postgres.log")).unwrap_or_default();
                if port_is_taken(&log) { Ok(()) } else { Err(log) }
            })
            .await
            .unwrap();
            drop(stranger);
        };
        let (server, ()) = tokio::join!(launcher.launch(), leave);
        assert!(server.unwrap().is_running());
    }
}
