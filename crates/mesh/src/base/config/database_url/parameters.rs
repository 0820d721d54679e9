//! libpq's connection parameters, as of PostgreSQL 18, and how each is handled.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use sqlx::postgres::PgConnectOptions;

use super::syntax::{SEVERAL_HOSTS, UNENCODED, Written};
use super::{Environment, Unusable};

/// How a parameter is handled.
#[derive(Debug, Clone, Copy)]
enum Rule {
    /// Given to sqlx, which does what libpq does.
    Passed,
    /// Decided by [`super::tls`].
    Tls,
    /// Not one of libpq, but our own.
    Own,
    /// The listed values match the actual behaviour. Any other requests an unsupported protection, and is rejected.
    Only(&'static [&'static str], &'static str),
    /// The listed values match the actual behaviour. Any other does not affect security, and causes a warning.
    Ignored(&'static [&'static str]),
}

use Rule::{Ignored, Only, Own, Passed, Tls};

const NO_REVOCATION: &str = "revocation lists are not supported; remove it to connect without";
const NO_GSS: &str = "GSSAPI is not supported; use sslmode=verify-full";
const NO_LOGIN: &str = "this way to log in is not supported; use a password or a client certificate";

/// Name, variable, rule.
const KNOWN: [(&str, &str, Rule); 54] = [
    ("host", "PGHOST", Passed),
    ("hostaddr", "PGHOSTADDR", Passed),
    ("port", "PGPORT", Passed),
    ("dbname", "PGDATABASE", Passed),
    ("user", "PGUSER", Passed),
    // sqlx reads the variables of these two, and adds to the options that it finds there.
    ("password", "", Passed),
    ("options", "", Passed),
    ("statement-cache-capacity", "", Passed),
    ("password_file", "", Own),
    ("sslmode", "PGSSLMODE", Tls),
    ("ssl", "", Tls),
    ("requiressl", "PGREQUIRESSL", Tls),
    ("sslrootcert", "PGSSLROOTCERT", Tls),
    ("sslcert", "PGSSLCERT", Tls),
    ("sslkey", "PGSSLKEY", Tls),
    ("channel_binding", "PGCHANNELBINDING", Tls),
    ("sslpassword", "", Only(&[], "an encrypted client key is not supported; decrypt it with `openssl pkey`")),
    ("sslcertmode", "PGSSLCERTMODE", Only(&["allow"], "only `allow` is supported")),
    ("sslcrl", "PGSSLCRL", Only(&[], NO_REVOCATION)),
    ("sslcrldir", "PGSSLCRLDIR", Only(&[], NO_REVOCATION)),
    (
        "ssl_min_protocol_version",
        "PGSSLMINPROTOCOLVERSION",
        Only(&["TLSv1", "TLSv1.1", "TLSv1.2"], "TLS 1.2 and 1.3 are supported; have the server insist on 1.3"),
    ),
    ("require_auth", "PGREQUIREAUTH", Only(&[], "not supported; sslmode=verify-full proves who asks for the password")),
    ("requirepeer", "PGREQUIREPEER", Only(&[], "not supported; protect the folder of the socket")),
    ("gssencmode", "PGGSSENCMODE", Only(&["disable", "prefer"], NO_GSS)),
    ("gssdelegation", "PGGSSDELEGATION", Only(&["0"], NO_GSS)),
    ("service", "PGSERVICE", Only(&[], "service files are not read; put the parameters into the address")),
    ("replication", "", Only(&["0", "false", "off", "no"], "a service needs an ordinary connection")),
    (
        "target_session_attrs",
        "PGTARGETSESSIONATTRS",
        Only(&["any", "read-write", "primary"], "a service writes, and connects to a primary only"),
    ),
    ("scram_client_key", "", Only(&[], NO_LOGIN)),
    ("scram_server_key", "", Only(&[], NO_LOGIN)),
    ("oauth_issuer", "", Only(&[], NO_LOGIN)),
    ("oauth_client_id", "", Only(&[], NO_LOGIN)),
    ("oauth_client_secret", "", Only(&[], NO_LOGIN)),
    ("oauth_scope", "", Only(&[], NO_LOGIN)),
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION", Ignored(&["TLSv1.3"])),
    ("sslnegotiation", "PGSSLNEGOTIATION", Ignored(&["postgres"])),
    ("sslcompression", "PGSSLCOMPRESSION", Ignored(&["0"])),
    ("sslsni", "PGSSLSNI", Ignored(&["1"])),
    ("sslkeylogfile", "", Ignored(&[])),
    ("krbsrvname", "PGKRBSRVNAME", Ignored(&[])),
    ("gsslib", "PGGSSLIB", Ignored(&[])),
    ("passfile", "", Ignored(&[])),
    ("connect_timeout", "PGCONNECT_TIMEOUT", Ignored(&[])),
    ("client_encoding", "PGCLIENTENCODING", Ignored(&["UTF8", "UTF-8"])),
    ("application_name", "", Ignored(&[])),
    ("fallback_application_name", "", Ignored(&[])),
    ("keepalives", "", Ignored(&[])),
    ("keepalives_idle", "", Ignored(&[])),
    ("keepalives_interval", "", Ignored(&[])),
    ("keepalives_count", "", Ignored(&[])),
    ("tcp_user_timeout", "", Ignored(&[])),
    ("load_balance_hosts", "PGLOADBALANCEHOSTS", Ignored(&["disable"])),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", Ignored(&["3.0"])),
    ("max_protocol_version", "PGMAXPROTOCOLVERSION", Ignored(&["3.0"])),
];

/// An unknown parameter whose name contains one of these is assumed to be another driver's security setting.
const SECURITY_WORDS: [&str; 8] = ["ssl", "tls", "cert", "auth", "crypt", "gss", "verif", "secur"];

/// A value, and the parameter or variable that gave it.
#[derive(Debug, Clone)]
pub(super) struct Given {
    pub(super) by: &'static str,
    pub(super) value: String,
}

/// The parameters from a URL and the environment.
#[derive(Debug, Default)]
pub(super) struct Parameters {
    given: BTreeMap<&'static str, Given>,
    /// Server settings in sqlx's syntax, `options[name]=value`.
    settings: Vec<(String, String)>,
    pub(super) warnings: Vec<String>,
}

impl Parameters {
    /// Merges the parameters. The URL overrides the environment, and a later occurrence overrides an earlier one.
    pub(super) fn of(written: Vec<Written>, environment: Environment<'_>) -> Result<Self, Unusable> {
        let mut parameters = Self::default();
        for (name, by, _) in KNOWN.into_iter().filter(|(_, variable, _)| !variable.is_empty()) {
            parameters.given.extend(environment(by).map(|value| (name, Given { by, value })));
        }
        written.into_iter().try_for_each(|written| parameters.add(written))?;
        parameters.given.retain(|_, given| !given.value.is_empty());
        for (name, _, rule) in KNOWN {
            let Some(Given { by, value }) = parameters.given.get(name) else { continue };
            let is_among = |values: &[&str]| values.iter().any(|known| known.eq_ignore_ascii_case(value));
            match rule {
                Only(values, why) if !is_among(values) => return Err(Unusable::about(*by, why)),
                Ignored(values) if !is_among(values) => parameters.warnings.push(format!("{by} has no effect")),
                Passed | Tls | Own | Only(..) | Ignored(_) => {}
            }
        }
        Ok(parameters)
    }

    fn add(&mut self, Written { name, value, may_be_secret }: Written) -> Result<(), Unusable> {
        // `sslMode` and `ssl-mode` of other drivers mean the same.
        let bare = |name: &str| name.to_ascii_lowercase().replace(['-', '_'], "");
        let wanted = if name == "ssl-ca" { "sslrootcert".to_owned() } else { bare(&name) };
        if let Some((known, ..)) = KNOWN.into_iter().find(|(known, ..)| bare(known) == wanted) {
            // Repeated `options` accumulate.
            let earlier = self.given.get(known).filter(|_| known == "options");
            let value = earlier.map(|earlier| format!("{} {value}", earlier.value)).unwrap_or(value);
            self.given.insert(known, Given { by: known, value });
        } else if let Some(setting) = name.strip_prefix("options[").and_then(|rest| rest.strip_suffix(']')) {
            self.settings.push((setting.to_owned(), value));
        } else if may_be_secret || !wanted.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.') {
            return Err(UNENCODED.into());
        } else if SECURITY_WORDS.iter().any(|word| wanted.contains(word)) {
            return Err(Unusable::about(name, "not a parameter of libpq; ask for TLS with sslmode=verify-full"));
        } else {
            self.warnings.push(format!("{name} is not a parameter of libpq and has no effect"));
        }
        Ok(())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Given> {
        self.given.get(name)
    }

    /// Builds the options for host and user. They go through a URL, because only then does sqlx read the password file.
    pub(super) fn connect_options(&self) -> Result<PgConnectOptions, Unusable> {
        let mut pairs = Vec::new();
        for (name, ..) in KNOWN.into_iter().filter(|(.., rule)| matches!(rule, Passed)) {
            let Some(given) = self.get(name) else { continue };
            check(name, &given.value).map_err(|why| Unusable::about(given.by, why))?;
            pairs.push(format!("{name}={}", utf8_percent_encode(&given.value, NON_ALPHANUMERIC)));
        }
        let options: PgConnectOptions = format!("postgres:///?{}", pairs.join("&")).parse().map_err(|_| UNENCODED)?;
        Ok(options.options(self.settings.iter().cloned()))
    }
}

fn check(name: &str, value: &str) -> Result<(), &'static str> {
    let (is_usable, why) = match name {
        "host" | "hostaddr" | "port" if value.contains(',') => (false, SEVERAL_HOSTS),
        "host" => (is_host(value), UNENCODED),
        "hostaddr" => (value.parse::<IpAddr>().is_ok(), "expected an IP address"),
        "port" => (
            value.parse::<u16>().is_ok_and(|port| port > 0),
            "expected a number from 1 to 65535; in a password, percent-encode / and ? (%2F %3F)",
        ),
        "statement-cache-capacity" => (value.parse::<usize>().is_ok(), "expected a whole number"),
        _ => (true, ""),
    };
    if is_usable { Ok(()) } else { Err(why) }
}

/// Accepts a host name, an IP address or a socket directory.
fn is_host(host: &str) -> bool {
    (host.starts_with('/') && !host.contains(['@', '=']))
        || host.trim_start_matches('[').trim_end_matches(']').parse::<Ipv6Addr>().is_ok()
        || host.chars().all(|character| character.is_alphanumeric() || "-._".contains(character))
}
