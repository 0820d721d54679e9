//! Parses a database URL as libpq does. No message shows its password.
//!
//! sqlx ignores unknown parameters, and is less strict than libpq about some known ones. It therefore gets only the parameters
//! validated here: each one is honoured, rejected, or named in a warning.

mod parameters;
mod password_file;
mod syntax;
mod tls;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use sqlx::ConnectOptions;
use sqlx::postgres::PgConnectOptions;

use parameters::Parameters;
use password_file::PasswordFile;
use tls::Tls;

use crate::base::patience;

/// A PostgreSQL URL. Its `Debug` output shows where the database is and hides the rest.
///
#[doc = include_str!("address.md")]
#[derive(Clone)]
pub struct DatabaseUrl {
    options: PgConnectOptions,
    tls: Tls,
    password_file: Option<PasswordFile>,
    warnings: Vec<String>,
}

/// An invalid URL. Neither field contains anything that may be a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unusable {
    /// The parameter, variable or file.
    about: Option<String>,
    why: &'static str,
}

/// Looks up a variable of the environment.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// How long a transaction may be idle before the server ends it. A stopped or partitioned process must not hold an aggregate's
/// lock for longer than it takes to redeliver the event to another replica.
pub(crate) const IDLE_IN_TRANSACTION: Duration = Duration::from_secs(30);

impl DatabaseUrl {
    /// Returns the connection options, with the given `application_name`.
    #[must_use]
    pub fn connect_options(&self, application_name: &str) -> PgConnectOptions {
        self.plain_options(application_name)
            .extra_float_digits(2)
            .options([("idle_in_transaction_session_timeout", patience::limit(IDLE_IN_TRANSACTION).as_millis())])
            // For the runtime's single statements. Transactions name their level, which for a handler is the application's.
            .options([("default_transaction_isolation", "read committed")])
    }

    /// Like [`DatabaseUrl::connect_options`], without the settings that the runtime adds, for a pooler that refuses them.
    pub(crate) fn plain_options(&self, application_name: &str) -> PgConnectOptions {
        self.with_current_files(&self.options)
            .application_name(application_name)
            // Poolers refuse this one too. Since PostgreSQL 12, floats are exact without it unless the server says otherwise.
            .extra_float_digits(None)
            // sqlx checks after every statement whether logging is enabled. With separate filters for log lines and spans, the
            // thread caches a negative result, which suppresses the next span and breaks its trace.
            .disable_statement_logging()
    }

    /// Returns `options` with the password file and the TLS files reloaded. sqlx caches the latter across clones until a TLS
    /// setting changes (sqlx#4242), so a process would otherwise present its first certificate until that expires.
    pub(crate) fn with_current_files(&self, options: &PgConnectOptions) -> PgConnectOptions {
        let options = self.tls.apply(options.clone());
        match &self.password_file {
            Some(file) => options.password(&file.current()),
            None => options,
        }
    }

    /// Warnings about parameters that behave differently than with libpq.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Parses a URL, falling back to libpq's environment variables for omitted parameters.
    pub(super) fn read(text: &str, environment: Environment<'_>) -> Result<Self, Unusable> {
        let mut parameters = Parameters::of(syntax::parse(text)?, environment)?;
        let options = parameters.connect_options()?;
        let is_socket = options.get_socket().is_some() || options.get_host().starts_with('/');
        let tls = Tls::of(&mut parameters, is_socket, environment)?;
        let password_file = parameters.get("password_file").map(PasswordFile::open).transpose()?;
        Ok(Self { options, tls, password_file, warnings: parameters.warnings })
    }
}

pub(super) fn of_the_process(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

impl FromStr for DatabaseUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::read(text, &of_the_process).map_err(|unusable| unusable.why)
    }
}

impl fmt::Debug for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = &self.options;
        let host = options.get_socket().map_or(options.get_host().into(), |socket| socket.to_string_lossy());
        write!(f, "postgres://***@{host}:{}/{}", options.get_port(), options.get_database().unwrap_or(""))
    }
}

impl Unusable {
    fn about(what: impl Into<String>, why: &'static str) -> Self {
        Self { about: Some(what.into()), why }
    }
}

impl From<&'static str> for Unusable {
    fn from(why: &'static str) -> Self {
        Self { about: None, why }
    }
}

impl fmt::Display for Unusable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.about.iter().try_for_each(|about| write!(f, "{about}: "))?;
        f.write_str(self.why)
    }
}

#[cfg(test)]
mod tests;
