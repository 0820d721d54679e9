//! The sidecar of a service that is not written in Rust. It publishes the outbox, and posts events to the program's subscribers.
//!
//! It is the program `sidecar`, which starts at [`run`], and also `meshctl sidecar`, which starts at
//! [`run_if_asked`]. [`Relay`] supplies the help of both, and [`subscribers`] parses `subscribers.toml`.
//!
//! This crate is a part of `meshctl`, and has no stable interface of its own.

mod build_name;
mod declared;
mod events;
mod hints;
mod library;
mod reply;
mod settings;
mod signature;
pub mod subscribers;
mod webhook;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Parser};
use cli_base::outcome::{Failure, Outcome, exit_code};
use sagamesh::Service;

/// The arguments of the sidecar. They go through clap only for the help and for usage errors, because they are a service's flags, not
/// meshctl's: a service takes an empty `MESH_NATS_CA` as unset, for example, which meshctl refuses.
#[derive(Debug, Clone, Args)]
#[command(after_help = include_str!("help.txt"))]
pub struct Relay {
    /// The service: the domain of its events, and its NATS user
    service: String,
    /// `migrate`, `serve` (the default) or `check`, with the flags and variables of any service; `SERVICE --help`
    /// lists them. With MESH_SUBSCRIBERS, the path of a subscribers.toml, it also posts events to MESH_PROGRAM_URL
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Relay {
    /// Reached only when a meshctl flag came before the service's name.
    pub fn run(&self) -> anyhow::Result<Outcome> {
        Err(Failure::usage(format!("flags come after the service's name: `meshctl sidecar {} [FLAGS]`", self.service)))
    }
}

/// The Sagamesh sidecar: delivers events to a service that is not in Rust, and publishes the events that it commits
#[derive(Debug, Parser)]
#[command(name = "sidecar", version, no_binary_name = true, override_usage = "sidecar <SERVICE> [ARGUMENTS]...")]
struct Program {
    #[command(flatten)]
    relay: Relay,
}

/// Runs the program `sidecar` to completion. It uses a service's exit codes.
pub async fn run() -> ExitCode {
    let all: Vec<OsString> = std::env::args_os().skip(1).collect();
    // The subcommand of meshctl may come first, so that a pod's command works with the image of either program.
    let arguments = after_subcommand(&all).unwrap_or(&all);
    // Without a service's name, clap prints the help, the version or a usage error, and exits.
    let relay = split(arguments).unwrap_or_else(|| Program::parse_from(arguments).relay);
    run_service(relay).await
}

/// Runs `meshctl sidecar SERVICE` to completion, if that is the command line. It uses a service's exit codes.
pub async fn run_if_asked() -> Option<ExitCode> {
    let arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    Some(run_service(split(after_subcommand(&arguments)?)?).await)
}

fn after_subcommand(arguments: &[OsString]) -> Option<&[OsString]> {
    let (subcommand, rest) = arguments.split_first()?;
    (subcommand == "sidecar").then_some(rest)
}

/// Splits off the service's name, if it comes first. All that follows belongs to the service, even `--help`.
fn split(arguments: &[OsString]) -> Option<Relay> {
    let (service, rest) = arguments.split_first()?;
    let service = service.to_string_lossy().into_owned();
    (!service.starts_with('-')).then(|| Relay { service, arguments: rest.to_vec() })
}

async fn run_service(Relay { service: name, arguments }: Relay) -> ExitCode {
    if !envelope::is_token(&name) {
        return exit_code(Err(Failure::usage(format!(
            "{name:?} cannot name a service: begin with a lower-case letter, and use at most 32 lower-case letters, digits and _"
        ))));
    }
    let variable = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    let build: &'static str = match build_name::read(variable(build_name::VARIABLE)) {
        Ok(build) => build.leak(),
        Err(error) => return exit_code(Err(error)),
    };
    match settings::read(&name, variable) {
        Ok(settings::Sidecar { subscribers, events, library, tables, offers, personal, sagas }) => {
            let complete = Box::new(move |service| {
                let mut service = library.into_iter().fold(service, Service::with_library);
                for (saga, fields) in sagas {
                    service = service.with_personal_state(&saga, fields);
                }
                tables.into_iter().fold(service, Service::capture).with_remote_acts(offers, personal)
            });
            Service::sidecar_main(name.leak(), build, arguments, subscribers, events, complete).await
        }
        Err(error) => exit_code(Err(error)),
    }
}
