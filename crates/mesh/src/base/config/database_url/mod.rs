//! The address of a database, read as libpq reads it, with a password that no message shows.
//!
//! sqlx passes over parameters that it does not know, and takes some of those that it knows more lightly than libpq. So it is only
//! given what was understood here: each parameter is honoured, refused, or named in a warning.

mod parameters;
mod syntax;
mod tls;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use sqlx::ConnectOptions;
use sqlx::postgres::PgConnectOptions;

use parameters::Parameters;
use tls::Tls;

/// A PostgreSQL URL. Its `Debug` output shows where the database is and hides the rest.
#[derive(Clone)]
pub struct DatabaseUrl {
    options: PgConnectOptions,
    tls: Tls,
    warnings: Vec<String>,
}

/// Why an address cannot be used. Neither part holds anything that may be a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Unusable {
    /// The parameter, variable or file.
    about: Option<String>,
    why: &'static str,
}

/// Looks up a variable of the environment.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// How long a transaction may stand still inside before the server ends it. A process that is stopped or cut off must not
/// hold the lock of an aggregate for longer than a fact takes to be delivered elsewhere.
pub(crate) const IDLE_IN_TRANSACTION: Duration = Duration::from_secs(30);

impl DatabaseUrl {
    /// Returns the connection options, with the given `application_name`.
    #[must_use]
    pub fn connect_options(&self, application_name: &str) -> PgConnectOptions {
        self.with_current_files(&self.options)
            .application_name(application_name)
            // The client asks after every statement whether the log wants it. With one filter for lines and one for spans,
            // a refusal is remembered by the thread and silences the next span, and with it the trace of an order.
            .disable_statement_logging()
            .options([("idle_in_transaction_session_timeout", IDLE_IN_TRANSACTION.as_millis())])
            // For single statements. Transactions say it themselves, which also passes a pooler.
            .options([("default_transaction_isolation", "read committed")])
    }

    /// The same options with the files of TLS as they are now. sqlx keeps what it has read, for all clones, until a setting of
    /// TLS is made (sqlx#4242): a process would show its first certificate until that has expired.
    pub(crate) fn with_current_files(&self, options: &PgConnectOptions) -> PgConnectOptions {
        self.tls.apply(options.clone())
    }

    /// What the address asks for and does not get in the way that libpq gives it.
    pub(crate) fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Reads an address, and the variables of libpq for what it leaves out.
    pub(super) fn read(text: &str, environment: Environment<'_>) -> Result<Self, Unusable> {
        let mut parameters = Parameters::of(syntax::parse(text)?, environment)?;
        let options = parameters.connect_options()?;
        let is_socket = options.get_socket().is_some() || options.get_host().starts_with('/');
        let tls = Tls::of(&mut parameters, is_socket, environment)?;
        Ok(Self { options, tls, warnings: parameters.warnings })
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
