//! Options and users of a test NATS server.

use std::path::PathBuf;

use serde_json::{Map, Value};

/// Options of one server or of a cluster. The default is an open, durable server on free ports, in a directory that
/// vanishes with it.
#[derive(Clone, Debug, Default)]
pub struct NatsOptions {
    pub(super) home: Option<PathBuf>,
    pub(super) port: Option<u16>,
    pub(super) monitor_port: Option<u16>,
    pub(super) users: Vec<NatsUser>,
    pub(super) version: Option<String>,
    pub(super) default_sync: bool,
    pub(super) in_memory: bool,
    pub(super) mutual_tls: bool,
    pub(super) tokens: bool,
    pub(super) settings: Map<String, Value>,
    pub(super) disk_bytes: Option<u64>,
    pub(super) linked: bool,
    pub(super) advertised: Option<String>,
}

impl NatsOptions {
    /// An open server on free ports that syncs every message to disk before it acknowledges it.
    pub fn new() -> NatsOptions {
        NatsOptions::default()
    }

    /// Keeps streams, keys and configuration in this directory, which outlives the server and is used again by the next.
    pub fn directory(mut self, directory: impl Into<PathBuf>) -> NatsOptions {
        self.home = Some(directory.into());
        self
    }

    /// Listens for clients on this port of 127.0.0.1. A cluster always takes free ports.
    pub fn port(mut self, port: u16) -> NatsOptions {
        self.port = Some(port);
        self
    }

    /// Serves monitoring over HTTP on this port of 127.0.0.1. A cluster always takes free ports.
    pub fn monitor_port(mut self, port: u16) -> NatsOptions {
        self.monitor_port = Some(port);
        self
    }

    /// Admits only these users. A server without users allows everything.
    pub fn users(mut self, users: impl IntoIterator<Item = NatsUser>) -> NatsOptions {
        self.users.extend(users);
        self
    }

    /// Sets the `accounts` section of the configuration, without users. Each [user](Self::users) joins the account of its
    /// own name, or else the one with JetStream. With [tokens](Self::tokens), only that one may export.
    pub fn accounts(self, section: Value) -> NatsOptions {
        self.setting(super::accounts::SECTION, section)
    }

    /// Authenticates users by signed JWTs in standard `.creds` files. A cluster ignores this option.
    pub fn tokens(mut self) -> NatsOptions {
        self.tokens = true;
        self
    }

    /// Runs exactly this version, `"2.14.6"` for instance, installed if need be.
    pub fn version(mut self, version: impl Into<String>) -> NatsOptions {
        self.version = Some(version.into());
        self
    }

    /// Leaves the server's own `sync_interval` of two minutes: a power failure may then lose acknowledged messages.
    pub fn default_sync(mut self) -> NatsOptions {
        self.default_sync = true;
        self
    }

    /// Keeps the files in memory where the machine has enough, unless the caller chose a directory. Syncing then costs nothing,
    /// and a killed server still recovers. A measurement of such a server says nothing about the product.
    pub fn in_memory(mut self) -> NatsOptions {
        self.in_memory = true;
        self
    }

    /// Makes the nodes of a cluster advertise this `host:port` to clients, whether or not it is theirs. By default they
    /// advertise none.
    pub fn advertise(mut self, address: impl Into<String>) -> NatsOptions {
        self.advertised = Some(address.into());
        self
    }

    /// Requires TLS with a client certificate; see [`Nats::tls_files`](super::Nats::tls_files). A cluster ignores this option.
    pub fn mutual_tls(mut self) -> NatsOptions {
        self.mutual_tls = true;
        self
    }

    /// Sets a field of the server's configuration, overriding the other options.
    pub fn setting(mut self, name: impl Into<String>, value: Value) -> NatsOptions {
        self.settings.insert(name.into(), value);
        self
    }

    /// Keeps the streams on a disk of this size that can be [filled](super::Nats::disk); each node of a cluster has its own.
    /// They are in memory, and vanish with the server.
    pub fn disk(mut self, bytes: u64) -> NatsOptions {
        self.disk_bytes = Some(bytes);
        self
    }

    /// Puts proxies between the nodes of a cluster, so that it can be [partitioned](super::NatsCluster::isolate).
    pub fn linked(mut self) -> NatsOptions {
        self.linked = true;
        self
    }
}

/// A user's authentication method.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NatsIdentity {
    /// A key pair made for the server; the seed is in [`Nats::creds_file`](super::Nats::creds_file).
    Generated,
    /// The public nkey of a pair that the caller keeps.
    PublicKey(String),
    /// A password, with the user's name.
    Password(String),
}

/// One user of a server and what it may do: nothing, until subjects are listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NatsUser {
    /// The name, which also names the file of its seed.
    pub name: String,
    /// The user's authentication method.
    pub identity: NatsIdentity,
    /// The subjects that it may publish to; an empty list allows none.
    pub publish: Vec<String>,
    /// The subjects that it may subscribe to; an empty list allows none.
    pub subscribe: Vec<String>,
    /// Whether it may answer requests, on whatever inbox they name.
    pub allow_responses: bool,
    /// The prefix of its inboxes, which [`Nats::connect`](super::Nats::connect) sets; the client's default is `_INBOX`.
    pub inbox_prefix: Option<String>,
}

impl NatsUser {
    /// A user with a generated key pair that may do nothing yet.
    pub fn new(name: impl Into<String>) -> NatsUser {
        NatsUser {
            name: name.into(),
            identity: NatsIdentity::Generated,
            publish: Vec::new(),
            subscribe: Vec::new(),
            allow_responses: false,
            inbox_prefix: None,
        }
    }

    /// Sets the user's authentication method.
    pub fn identity(mut self, identity: NatsIdentity) -> NatsUser {
        self.identity = identity;
        self
    }

    /// Allows publishing to these subjects.
    pub fn publish<S: Into<String>>(mut self, subjects: impl IntoIterator<Item = S>) -> NatsUser {
        self.publish.extend(subjects.into_iter().map(Into::into));
        self
    }

    /// Allows subscribing to these subjects.
    pub fn subscribe<S: Into<String>>(mut self, subjects: impl IntoIterator<Item = S>) -> NatsUser {
        self.subscribe.extend(subjects.into_iter().map(Into::into));
        self
    }

    /// Allows answering requests.
    pub fn allow_responses(mut self) -> NatsUser {
        self.allow_responses = true;
        self
    }

    /// Sets the prefix of the user's inboxes. The permission to subscribe to them is not implied.
    pub fn inbox_prefix(mut self, prefix: impl Into<String>) -> NatsUser {
        self.inbox_prefix = Some(prefix.into());
        self
    }
}

/// The permission for exactly these subjects. An empty list would allow everything.
pub(super) fn allowed(subjects: &[String]) -> Value {
    if subjects.is_empty() { serde_json::json!({ "deny": [">"] }) } else { serde_json::json!({ "allow": subjects }) }
}
