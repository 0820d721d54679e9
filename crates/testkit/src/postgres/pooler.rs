//! Runs PgBouncer in front of a test server, as in production.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use tempfile::TempDir;
use tokio::net::TcpStream;

use super::Postgres;
use crate::error::{Error, Result};
use crate::port::Port;
use crate::process::ChildProcess;
use crate::{account, install, scratch, wait};

const READY_LIMIT: Duration = Duration::from_secs(60);

/// A PgBouncer on 127.0.0.1 in front of one server. Dropping it stops it.
#[derive(Debug)]
pub struct Pooler {
    server: SocketAddr,
    port: Port,
    _process: ChildProcess,
    _home: TempDir,
}

impl Pooler {
    /// Starts one with `pool_mode = session`, installing it first if need be. It knows one role, and drops the start-up
    /// parameters that PgBouncer would refuse.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when it cannot be installed, and whatever keeps it from starting.
    pub async fn start(postgres: &Postgres, role: &str) -> Result<Pooler> {
        Self::run(&install::pgbouncer().await?, postgres, role, "pool_mode = session").await
    }

    /// Starts one with `pool_mode = transaction`, which takes PgBouncer 1.21 or newer. `settings` are further lines of its
    /// configuration, such as `default_pool_size = 2`.
    ///
    /// # Errors
    /// As [`Pooler::start`].
    pub async fn in_transaction_mode(postgres: &Postgres, role: &str, settings: &str) -> Result<Pooler> {
        let mode = format!("pool_mode = transaction\nmax_prepared_statements = 200\n{settings}");
        Self::run(&install::pgbouncer_for_transactions().await?, postgres, role, &mode).await
    }

    async fn run(program: &install::Tool, postgres: &Postgres, role: &str, mode: &str) -> Result<Pooler> {
        let server = postgres.address();
        let port = Port::reserve()?;
        let home = scratch::dir("pgbouncer")?;
        let users = home.path().join("users");
        let settings = format!(
            "[databases]\n* = host={} port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {}\nunix_socket_dir =\n\
             auth_type = trust\nauth_file = {}\nignore_startup_parameters = extra_float_digits,options\n{mode}\n",
            server.ip(),
            server.port(),
            port.number(),
            users.display(),
        );
        let write = |name: &str, text: String| fs::write(home.path().join(name), text);
        // Like PostgreSQL, PgBouncer refuses to run as root, so another account must be able to read these files.
        write("settings", settings)
            .and_then(|()| write("users", format!("\"{role}\" \"{}\"\n", postgres.password)))
            .and_then(|()| fs::set_permissions(home.path(), Permissions::from_mode(0o755)))
            .map_err(Error::io("write the settings of PgBouncer"))?;
        let program = program.program("pgbouncer").arg(home.path().join("settings"));
        let process = ChildProcess::spawn(program.run_as(account::for_postgres()?))?;
        let ready = wait::until("PgBouncer to listen", READY_LIMIT, || async {
            match process.exit_status() {
                Some(status) => Ok(Err(process.exited(status))),
                None => TcpStream::connect(port.address()).await.map(|_| Ok(())),
            }
        });
        ready.await.map_err(|timed_out| process.not_ready(timed_out))??;
        Ok(Pooler { server, port, _process: process, _home: home })
    }

    /// The address that it listens on.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// A URL of the server, with the pooler's address in place of the server's.
    pub fn through(&self, url: &str) -> String {
        url.replace(&self.server.to_string(), &self.port.address().to_string())
    }
}
