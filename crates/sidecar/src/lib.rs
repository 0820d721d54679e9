//! The sidecar of a service that is not written in Rust. It publishes the outbox, and posts events to the program's subscribers.
//!
//! It runs as `meshctl relay` or `meshctl sidecar`. [`run_if_asked`] is the entry point, and [`Relay`] supplies the help.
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
mod webhook;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use cli_base::outcome::{Failure, Outcome, exit_code};
use mesh::Service;

/// The arguments of `relay`, declared only for the help. [`run_if_asked`] parses them, because they are a service's flags, not
/// meshctl's: a service takes an empty `MESH_NATS_CA` as unset, for example, which meshctl refuses.
#[derive(Debug, Clone, Args)]
#[command(after_help = include_str!("help.txt"))]
pub struct Relay {
    /// The service: the domain of its events, and its NATS user
    service: String,
    /// `migrate`, `serve` (the default) or `check`, with the flags and variables of any service; `meshctl relay SERVICE --help`
    /// lists them. With MESH_SUBSCRIBERS, the path of a subscribers.toml, it also posts events to MESH_PROGRAM_URL
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

impl Relay {
    /// Reached only when a meshctl flag came before the service's name.
    pub fn run(&self) -> anyhow::Result<Outcome> {
        Err(Failure::usage(format!("flags come after the service's name: `meshctl relay {} [FLAGS]`", self.service)))
    }
}

/// Runs `meshctl relay SERVICE` or `meshctl sidecar SERVICE` to completion, if that is the command line. It uses a service's exit codes.
pub async fn run_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    arguments.next().filter(|subcommand| subcommand == "relay" || subcommand == "sidecar")?;
    let name = arguments.next()?.to_string_lossy().into_owned();
    if name.starts_with('-') {
        return None;
    }
    if !envelope::is_token(&name) {
        return Some(exit_code(Err(Failure::usage(format!(
            "{name:?} cannot name a service: begin with a lower-case letter, and use at most 32 lower-case letters, digits and _"
        )))));
    }
    let variable = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    let build: &'static str = match build_name::read(variable(build_name::VARIABLE)) {
        Ok(build) => build.leak(),
        Err(error) => return Some(exit_code(Err(error))),
    };
    Some(match settings::read(&name, variable) {
        Ok(settings::Sidecar { subscribers, events, library, tables, offers, personal }) => {
            let complete = Box::new(move |service| {
                let service = library.into_iter().fold(service, Service::with_library);
                tables.into_iter().fold(service, Service::capture).with_remote_acts(offers, personal)
            });
            Service::completed_sidecar_main(name.leak(), build, arguments.collect(), subscribers, events, complete)
                .await
        }
        Err(error) => exit_code(Err(error)),
    })
}
