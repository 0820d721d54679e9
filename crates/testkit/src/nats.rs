//! Private nats-servers with JetStream, alone or three as a cluster.
//!
//! ```no_run
//! # async fn example() -> sagamesh_testkit::Result<()> {
//! use sagamesh_testkit::{Nats, NatsOptions, NatsUser};
//!
//! let orders = NatsUser::new("orders")
//!     .publish(["evt.orders.>"])
//!     .subscribe(["_INBOX_orders.>"])
//!     .inbox_prefix("_INBOX_orders");
//! let nats = Nats::start(NatsOptions::new().users([orders])).await?;
//! nats.apply("nats").await?; // nats/stream.json and nats/consumers/*.json
//! let client = nats.connect("orders").await?;
//! nats.kill9().await;
//! nats.restart().await?; // same ports, same streams; the client reconnects
//! # Ok(())
//! # }
//! ```

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_nats::{Client, ConnectOptions};
use serde_json::Value;

use crate::disk::SmallDisk;
use crate::error::{Error, Result};
use crate::install::{self, NatsServerProgram, Version};
use crate::port::Port;
use crate::process::ChildProcess;
use crate::scratch::Home;
use crate::tls::TlsFiles;
use crate::wait;

mod accounts;
mod apply;
mod cluster;
mod keys;
mod launcher;
mod leaf;
mod links;
mod monitor;
mod options;
mod routes;
mod seed;
mod store;
mod tokens;

pub use cluster::NatsCluster;
use launcher::Launcher;
pub use options::{NatsIdentity, NatsOptions, NatsUser};
pub use store::StoreCopy;
pub use tokens::Operator;

/// The folder of the users' keys, in the server's directory.
const KEYS: &str = "keys";
/// How long a server may take to stop.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// How long the server may take to admit a client.
const CONNECT_LIMIT: Duration = Duration::from_secs(60);
/// The timeout for a server to reload its configuration.
const RELOAD_LIMIT: Duration = Duration::from_secs(30);

/// A private nats-server on 127.0.0.1 with file-based JetStream. Dropping it stops it, and removes its streams unless the
/// caller chose the directory.
///
/// It may be stopped, killed and restarted; its ports and its URL stay the same.
#[derive(Debug)]
pub struct Nats {
    server: Mutex<Arc<ChildProcess>>,
    launcher: Launcher,
}

impl Nats {
    /// Starts a server and waits until JetStream answers.
    ///
    /// # Errors
    /// [`Error::Unavailable`] and [`Error::Unusable`] name the remedy; [`Error::Exited`] and [`Error::NotReady`] show the
    /// server's log.
    pub async fn start(options: NatsOptions) -> Result<Nats> {
        let program = program(&options).await?;
        let home = Home::open(options.home.as_deref(), "nats", options.in_memory)?;
        let keys = home.path().join(KEYS);
        let signer = options.tokens.then(|| Operator::kept_in(&keys, &options)).transpose()?;
        let identities = keys::identities(&options.users, &keys, signer.as_ref())?;
        let options = match &signer {
            Some(signer) => signer.of(options)?,
            None => options,
        };
        let disk = disk(&options, &home).await?;
        let tls = options.mutual_tls.then(|| TlsFiles::make(&home.path().join("tls"))).transpose()?;
        let mut launcher = Launcher {
            name: "nats".to_owned(),
            program,
            port: Port::given_or_reserved(options.port)?,
            monitor_port: Port::given_or_reserved(options.monitor_port)?,
            routes: None,
            identities,
            default_sync: options.default_sync,
            tls,
            settings: Mutex::new(options.settings),
            disk,
            advertised: None,
            home,
        };
        let chosen = options.port.is_some() || options.monitor_port.is_some();
        let server = if chosen { launcher.attempt().await? } else { launcher.launch_anywhere().await? };
        Ok(Nats { server: Mutex::new(Arc::new(server)), launcher })
    }

    /// The version of the server.
    pub fn version(&self) -> Version {
        self.launcher.program.version
    }

    /// The URL for clients, without a user.
    pub fn url(&self) -> String {
        format!("nats://{}", self.address())
    }

    /// The address that it listens on for clients.
    pub fn address(&self) -> SocketAddr {
        self.launcher.port.address()
    }

    /// The URL of the monitoring endpoint.
    pub fn monitor_url(&self) -> String {
        format!("http://{}", self.launcher.monitor_port.address())
    }

    /// The answer of the monitoring endpoint to a path, `"/jsz?streams=true"` for instance.
    ///
    /// # Errors
    /// [`Error::Io`] when the server does not answer or the answer is not JSON.
    pub async fn monitor(&self, path: &str) -> Result<Value> {
        monitor::get(self.launcher.monitor_port.address(), path)
            .await
            .map_err(Error::io(format!("ask nats-server for {path}")))
    }

    /// The directory of the streams. Copy it only while the server is down.
    pub fn store_dir(&self) -> PathBuf {
        self.launcher.store_seen_from_outside()
    }

    /// The disk of the streams, when the server was given a small one.
    ///
    /// # Errors
    /// [`Error::Unusable`] when it was not.
    pub fn disk(&self) -> Result<&SmallDisk> {
        let disk = self.launcher.disk.as_ref();
        disk.ok_or_else(|| Error::Unusable(format!("{} has no disk of its own", self.launcher.name)))
    }

    /// The file with the seed of a user whose key pair was generated here, or its `.creds` file where users have
    /// [tokens](NatsOptions::tokens); only its owner may read it.
    ///
    /// # Errors
    /// [`Error::Unusable`] when there is no such user or its key pair was made elsewhere.
    pub fn creds_file(&self, user: &str) -> Result<&Path> {
        keys::find(&self.launcher.identities, user)?.file()
    }

    /// The files that a client needs when the server requires TLS.
    pub fn tls_files(&self) -> Option<&TlsFiles> {
        self.launcher.tls.as_ref()
    }

    /// Connects as a user, with its inbox prefix.
    ///
    /// # Errors
    /// [`Error::Unusable`] for an unknown user, [`Error::Nats`] when the server does not admit it.
    pub async fn connect(&self, user: &str) -> Result<Client> {
        let options = self.client_options(keys::find(&self.launcher.identities, user)?.connect_options()?);
        options.connect(self.url()).await.map_err(Error::nats(format!("connect to NATS as {user}")))
    }

    /// Connects with all permissions: anonymously to an open server, otherwise as the test bed's admin user.
    ///
    /// # Errors
    /// [`Error::Nats`] when the server does not answer.
    pub async fn admin(&self) -> Result<Client> {
        if !self.launcher.identities.is_empty() {
            return self.connect(keys::ADMIN).await;
        }
        self.client_options(ConnectOptions::new()).connect(self.url()).await.map_err(Error::nats("connect to NATS"))
    }

    /// Adds the server's TLS settings, and a limit on connecting that a stall does not reach.
    fn client_options(&self, options: ConnectOptions) -> ConnectOptions {
        let options = options.connection_timeout(CONNECT_LIMIT);
        match &self.launcher.tls {
            None => options,
            Some(files) => options
                .add_root_certificates(files.authority.clone())
                .add_client_certificate(files.certificate.clone(), files.key.clone())
                .require_tls(true),
        }
    }

    /// A field of the server's configuration; null when it is not set.
    pub fn setting(&self, name: &str) -> Value {
        launcher::config::build(&self.launcher)[name].clone()
    }

    /// Changes a field of the configuration, and returns once the server has reloaded it, without a restart.
    ///
    /// # Errors
    /// [`Error::NotReady`], with the server's log, when it rejects the change.
    pub async fn reconfigure(&self, name: &str, value: Value) -> Result<()> {
        let before = self.monitor("/varz").await?["config_load_time"].clone();
        let server = self.process();
        self.launcher.settings().insert(name.to_owned(), value);
        self.launcher.write_configuration()?;
        server.hang_up();
        let reloaded = wait::until("nats-server to read its configuration again", RELOAD_LIMIT, || async {
            let state = self.monitor("/varz").await.map_err(|error| error.to_string())?;
            let now = &state["config_load_time"];
            if *now == before { Err(format!("read at {now}")) } else { Ok(()) }
        });
        reloaded.await.map_err(|timed_out| server.not_ready(timed_out))
    }

    /// Gives a server with [tokens](NatsOptions::tokens) the users and accounts of `options`, without a restart. A user that
    /// it already has keeps its key.
    ///
    /// # Errors
    /// As [`Nats::reconfigure`].
    #[doc(hidden)]
    pub async fn replace_users(&mut self, options: &NatsOptions) -> Result<()> {
        let keys = self.launcher.home.path().join(KEYS);
        let signer = Operator::kept_in(&keys, options)?;
        self.launcher.identities = keys::identities(&options.users, &keys, Some(&signer))?;
        let (name, accounts) = signer.revoking(&[])?;
        self.reconfigure(name, accounts).await
    }

    /// Creates the stream of `directory/stream.json` and the consumers of `directory/consumers/*.json`. The files hold
    /// JetStream API configurations, used as they are except that there is one replica. Anything that exists with the same
    /// configuration is left alone.
    ///
    /// # Errors
    /// [`Error::JetStream`] with the server's reason.
    pub async fn apply(&self, directory: impl AsRef<Path>) -> Result<()> {
        apply::apply(&self.admin().await?, directory.as_ref(), 1).await.map(drop)
    }

    /// The server process, for its pid, its log and signals.
    pub fn process(&self) -> Arc<ChildProcess> {
        Arc::clone(&self.server.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// The server's process id.
    pub fn pid(&self) -> u32 {
        self.process().pid()
    }

    /// Kills the server with SIGKILL.
    pub async fn kill9(&self) {
        self.process().kill9().await;
    }

    /// Stops the server with SIGTERM and waits for its end.
    ///
    /// # Errors
    /// [`Error::NotReady`] when it does not end.
    pub async fn term(&self) -> Result<()> {
        let server = self.process();
        server.term();
        server.wait_exit(STOP_LIMIT).await.map(drop)
    }

    /// Puts the server into lame duck mode, as the official Helm chart does before stopping one. It notifies its clients,
    /// disconnects the remaining ones after `lame_duck_grace_period`, and exits. Until then it ignores SIGTERM; SIGINT ends it
    /// at once.
    pub fn retire(&self) {
        self.process().user_signal();
    }

    /// Starts the server again, on the same ports and streams; stops it first when it runs. Returns when JetStream
    /// answers; a member of a cluster may then still wait for the others.
    ///
    /// # Errors
    /// Those of [`start`](Nats::start).
    pub async fn restart(&self) -> Result<()> {
        if self.process().is_running() {
            self.term().await?;
        }
        let server = self.launcher.launch().await?;
        *self.server.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(server);
        Ok(())
    }
}

async fn program(options: &NatsOptions) -> Result<NatsServerProgram> {
    match &options.version {
        Some(version) => install::nats_server_version(version).await,
        None => install::nats_server().await,
    }
}

async fn disk(options: &NatsOptions, home: &Home) -> Result<Option<SmallDisk>> {
    match options.disk_bytes {
        Some(bytes) => SmallDisk::mount(&home.path().join("disk"), bytes).await.map(Some),
        None => Ok(None),
    }
}
