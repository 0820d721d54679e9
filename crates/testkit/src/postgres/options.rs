//! Options of a test PostgreSQL server.

use std::path::PathBuf;

/// Options of one server. The default is a durable server on a free port, in a directory that vanishes with it.
#[derive(Clone, Debug, Default)]
pub struct PostgresOptions {
    pub(super) home: Option<PathBuf>,
    pub(super) port: Option<u16>,
    pub(super) without_fsync: bool,
    pub(super) on_disk: bool,
    pub(super) major: Option<u32>,
    pub(super) settings: Vec<(String, String)>,
    pub(super) mutual_tls: bool,
    pub(super) disk_bytes: Option<u64>,
    pub(super) adjustable_clock: bool,
}

impl PostgresOptions {
    /// A durable server on a free port, in a directory that vanishes with it.
    pub fn new() -> PostgresOptions {
        PostgresOptions::default()
    }

    /// Keeps the data in this directory, which outlives the server and is used again by the next one.
    pub fn directory(mut self, directory: impl Into<PathBuf>) -> PostgresOptions {
        self.home = Some(directory.into());
        self
    }

    /// Listens on this port of 127.0.0.1.
    pub fn port(mut self, port: u16) -> PostgresOptions {
        self.port = Some(port);
        self
    }

    /// Runs exactly this major version, 15 for instance.
    pub fn major(mut self, major: u32) -> PostgresOptions {
        self.major = Some(major);
        self
    }

    /// Turns `fsync` off. Only for databases that die with the test: what a power failure leaves is garbage, and a
    /// measurement of it says nothing about the product. `synchronous_commit` stays on, and a killed server still
    /// recovers, because the operating system keeps what was written. Without a directory of the caller, its files are
    /// kept in memory where the machine has enough.
    pub fn without_fsync(mut self) -> PostgresOptions {
        self.without_fsync = true;
        self
    }

    /// Keeps the files in the temporary directory even [without `fsync`](Self::without_fsync), for data that may not fit in memory.
    pub fn on_disk(mut self) -> PostgresOptions {
        self.on_disk = true;
        self
    }

    pub(super) fn is_in_memory(&self) -> bool {
        self.without_fsync && !self.on_disk
    }

    /// Turns `synchronous_commit` off, so that a crash loses the latest commits.
    pub fn asynchronous_commit(self) -> PostgresOptions {
        self.setting("synchronous_commit", "off")
    }

    /// Admits roles only over TLS and with a certificate beside their password; see
    /// [`Postgres::tls_files`](super::Postgres::tls_files). The superuser needs neither.
    pub fn mutual_tls(mut self) -> PostgresOptions {
        self.mutual_tls = true;
        self
    }

    /// Keeps the data on a disk of this size that can be [filled](super::Postgres::disk). It is in memory, and vanishes with the
    /// server.
    pub fn disk(mut self, bytes: u64) -> PostgresOptions {
        self.disk_bytes = Some(bytes);
        self
    }

    /// Gives the server a clock that can be [skewed](super::Postgres::put_clock). Requires a C compiler.
    pub fn adjustable_clock(mut self) -> PostgresOptions {
        self.adjustable_clock = true;
        self
    }

    /// Sets a server parameter, as in `postgres -c name=value`.
    pub fn setting(mut self, name: impl Into<String>, value: impl Into<String>) -> PostgresOptions {
        self.settings.push((name.into(), value.into()));
        self
    }
}
