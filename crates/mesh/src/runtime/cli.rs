//! The command line of a service: `<service> [serve|relay|migrate|check|describe] [--flags]`.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::base::config::{
    Arguments, Config, ConfigErrors, DatabaseUrl, KvArguments, ProcessConfig, unknown_variables,
};
use crate::base::errors::Refused;
use crate::base::failpoints;
use crate::postgres::schema::SchemaError;

/// How a process ends. The numbers are part of the interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Success, including a drain after a signal.
    Done = 0,
    /// A run-time failure, or an interrupted drain.
    Failed = 1,
    /// The command line or the configuration cannot be used. Trying again gives the same.
    Usage = 2,
    /// The schema or the broker is not in a state to run on: migrate, or apply the streams, first.
    Refused = 3,
}

/// The parsed subcommand and its configuration.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a process makes one")]
pub(crate) enum Invocation<C> {
    /// Run everything.
    Serve(C),
    /// Only publish committed events.
    Relay(C),
    /// Bring the tables up to date.
    Migrate(DatabaseUrl),
    /// Check that the service could run.
    Check(C),
    /// Print the service's description.
    Describe,
    /// Take the steps of a start that need no declaration, and wait this long for a sidecar's program.
    TryStart(C, Duration),
}

/// The chart tries a start through `describe` and a variable, because an image of any release then ends without an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Args)]
struct Describe {
    /// Print nothing, and exit with 0 if this build could start once its consumer is applied. A sidecar waits this long for
    /// its program
    #[arg(long, env = "SAGAMESH_TRY_START", value_name = "SECONDS")]
    try_start: Option<u32>,
}

impl Describe {
    fn invocation<C>(self, config: impl FnOnce() -> Result<C, ConfigErrors>) -> Result<Invocation<C>, ConfigErrors> {
        let Some(seconds) = self.try_start else { return Ok(Invocation::Describe) };
        Ok(Invocation::TryStart(config()?, Duration::from_secs(seconds.into())))
    }
}

#[derive(Parser)]
#[command(after_help = "\
Each flag is also the environment variable shown with it; a flag wins. Unknown variables with the prefix MESH_ are an error.

Exit codes: 0 done, 1 failed, 2 usage or configuration, 3 the schema or the broker is not in a state to run on.
SIGTERM or SIGINT finishes what is in flight within the drain time. A SIGINT during the drain ends it at once.")]
struct CommandLine {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    arguments: Arguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Subcommand)]
enum Command {
    /// Serve HTTP, consume events and, unless MESH_RELAY=off, publish them (the default)
    #[default]
    Serve,
    /// Only publish committed events from the outbox
    Relay,
    /// Apply database migrations and exit; `serve` and `relay` never migrate
    Migrate,
    /// Check that the database, its tables, NATS and the consumer are ready for `serve`, and exit without changing anything
    Check,
    /// Print the service, its subscribers and the events they consume as JSON
    Describe(Describe),
}

#[derive(Parser)]
#[command(after_help = "\
Each flag is also the environment variable shown with it; a flag wins. Unknown variables with the prefix MESH_ are an error.

Exit codes: 0 done, 1 failed, 2 usage or configuration, 3 the broker is not in a state to run on.
SIGTERM or SIGINT finishes what is in flight within the drain time. A SIGINT during the drain ends it at once.")]
struct KvCommandLine {
    #[command(subcommand)]
    command: Option<KvCommand>,
    #[command(flatten)]
    arguments: KvArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Subcommand)]
enum KvCommand {
    /// Consume events and serve HTTP (the default)
    #[default]
    Serve,
    /// Check that NATS, the consumer and the buckets are ready for `serve`, and exit without changing anything
    Check,
    /// Print the service, its subscribers and the events they consume as JSON
    Describe(Describe),
}

/// Reads the command line and the environment of the process.
///
/// # Errors
/// The code to end with, after the reason (or the help) was printed.
pub(crate) fn parse_process(name: &'static str, build: &'static str) -> Result<Invocation<Config>, ExitCode> {
    parse_arguments(name, build, std::env::args_os())
}

/// Like [`parse_process`], with the given arguments.
pub(super) fn parse_arguments(
    name: &'static str,
    build: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<Invocation<Config>, ExitCode> {
    let invocation = parse(name, build, arguments, variables()).map_err(|error| error.report(name))?;
    if let Invocation::Serve(config) | Invocation::Relay(config) | Invocation::Check(config) = &invocation {
        warn_about(name, [&config.database_url].into_iter().chain(&config.relay_database_url));
    } else if let Invocation::Migrate(url) = &invocation {
        warn_about(name, [url]);
    }
    if let Invocation::Serve(config) | Invocation::Relay(config) = &invocation {
        failpoints::arm(&config.process.faults);
    }
    Ok(invocation)
}

/// Like [`parse_process`], for a service without a database.
///
/// # Errors
/// The code to end with, after the reason (or the help) was printed.
pub(crate) fn parse_kv_process(name: &'static str, build: &'static str) -> Result<Invocation<ProcessConfig>, ExitCode> {
    let invocation = parse_kv(name, build, std::env::args_os(), variables()).map_err(|error| error.report(name))?;
    if let Invocation::Serve(config) = &invocation {
        failpoints::arm(&config.faults);
    }
    Ok(invocation)
}

/// Reads the environment alone, for a process whose command line is an application's.
pub(super) fn parse_environment() -> anyhow::Result<Config> {
    let CommandLine { arguments, .. } = CommandLine::try_parse_from(["service"])?;
    let config = arguments.check(unknown_variables::<Arguments>(variables()))?;
    for url in [&config.database_url].into_iter().chain(&config.relay_database_url) {
        url.warnings()
            .iter()
            .for_each(|warning| tracing::warn!(?url, warning, "a parameter of the database's address"));
    }
    failpoints::arm(&config.process.faults);
    Ok(config)
}

/// Prints the URLs' warnings to standard error, since no log exists yet, and `check` never has one.
fn warn_about<'a>(name: &str, urls: impl IntoIterator<Item = &'a DatabaseUrl>) {
    for url in urls {
        url.warnings().iter().for_each(|warning| eprintln!("{name}: warning: {url:?}: {warning}"));
    }
}

fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().map(|(name, value)| (name.to_string_lossy().into_owned(), value.to_string_lossy().into_owned()))
}

/// Why there is nothing to run.
#[derive(Debug)]
enum ParseError {
    /// The command line cannot be read, or asks for help.
    CommandLine(clap::Error),
    /// The configuration cannot be used.
    Config(ConfigErrors),
}

fn parse(
    name: &'static str,
    build: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<Invocation<Config>, ParseError> {
    let CommandLine { command, arguments } = command_line(name, build, arguments)?;
    let unknown = unknown_variables::<Arguments>(variables);
    let invocation = match command.unwrap_or_default() {
        Command::Serve => arguments.check(unknown).map(Invocation::Serve),
        Command::Relay => arguments.check(unknown).map(Invocation::Relay),
        Command::Migrate => arguments.check_migration(unknown).map(Invocation::Migrate),
        Command::Check => arguments.check(unknown).map(Invocation::Check),
        Command::Describe(describe) => describe.invocation(|| arguments.check(unknown)),
    };
    invocation.map_err(ParseError::Config)
}

fn parse_kv(
    name: &'static str,
    build: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
    variables: impl IntoIterator<Item = (String, String)>,
) -> Result<Invocation<ProcessConfig>, ParseError> {
    let KvCommandLine { command, arguments } = command_line(name, build, arguments)?;
    let unknown = unknown_variables::<KvArguments>(variables);
    let invocation = match command.unwrap_or_default() {
        KvCommand::Serve => arguments.check(unknown).map(Invocation::Serve),
        KvCommand::Check => arguments.check(unknown).map(Invocation::Check),
        KvCommand::Describe(describe) => describe.invocation(|| arguments.check(unknown)),
    };
    invocation.map_err(ParseError::Config)
}

fn command_line<C: CommandFactory + FromArgMatches>(
    name: &'static str,
    build: &'static str,
    arguments: impl IntoIterator<Item = OsString>,
) -> Result<C, ParseError> {
    let matches = C::command()
        .name(name)
        .bin_name(name)
        .version(build)
        .about(format!("The service {name} of the mesh"))
        .try_get_matches_from(arguments)
        .map_err(crate::base::config::usage_without_secret)
        .map_err(ParseError::CommandLine)?;
    C::from_arg_matches(&matches).map_err(ParseError::CommandLine)
}

impl ParseError {
    fn report(self, name: &str) -> ExitCode {
        match self {
            Self::CommandLine(error) => {
                // Help goes to standard output and is not a failure. A closed pipe cannot be reported anywhere.
                let _ = error.print();
                if error.use_stderr() { Exit::Usage.into() } else { Exit::Done.into() }
            }
            Self::Config(errors) => {
                eprintln!("{name}: {errors}");
                Exit::Usage.into()
            }
        }
    }
}

/// The code to end with. An error is printed with its causes on one line.
pub(crate) fn finish(name: &str, outcome: Result<(), anyhow::Error>) -> ExitCode {
    let Err(error) = outcome else { return Exit::Done.into() };
    eprintln!("{name}: {}", crate::base::errors::describe(&*error));
    exit_of(&error).into()
}

fn exit_of(error: &anyhow::Error) -> Exit {
    let refused = error.chain().any(|cause| {
        cause.is::<Refused>()
            || cause
                .downcast_ref::<SchemaError>()
                .is_some_and(|schema| matches!(schema, SchemaError::Older { .. } | SchemaError::Changed { .. }))
    });
    let usage = error.is::<ConfigErrors>();
    match (refused, usage) {
        (true, _) => Exit::Refused,
        (false, true) => Exit::Usage,
        (false, false) => Exit::Failed,
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

#[cfg(test)]
mod tests;
