//! Lets every subcommand take a name as it was typed for `new`, which turns `order-history` into the service
//! `order_history` and `SendMail` into the subscriber `send-mail`.
//!
//! Only the project's own names are respelled: a service or a NATS user from elsewhere may have a hyphen in its name.

use std::any::TypeId;
use std::convert::Infallible;

use clap::{Arg, Command};
use heck::ToSnakeCase;
use project::Project;

/// The names that a project declares.
pub(super) struct Names {
    services: Vec<String>,
    subscribers: Vec<String>,
}

impl Names {
    pub(super) fn of(project: &Project) -> Self {
        // An unreadable catalogue is reported by the subcommands that need it.
        let reactions = project.catalogue().unwrap_or_default().services.into_iter().flat_map(|entry| entry.reactions);
        Self {
            services: project.service_names().map(str::to_owned).collect(),
            subscribers: reactions.map(|reaction| reaction.subscriber).collect(),
        }
    }

    /// Makes the arguments of a command and its subcommands respell these names.
    pub(super) fn respell(&self, command: Command) -> Command {
        command.mut_args(|argument| self.respell_argument(argument)).mut_subcommands(|inner| self.respell(inner))
    }

    fn respell_argument(&self, argument: Arg) -> Arg {
        let is_text = argument.get_value_parser().type_id() == TypeId::of::<String>();
        let known = match argument.get_id().as_str() {
            "service" | "for_service" | "user" | "without" if is_text => self.services.clone(),
            "subscriber" if is_text => self.subscribers.clone(),
            _ => return argument,
        };
        argument.value_parser(move |typed: &str| {
            let exact = known.iter().find(|name| *name == typed);
            let found = exact.or_else(|| known.iter().find(|name| name.to_snake_case() == typed.to_snake_case()));
            Ok::<_, Infallible>(found.map_or(typed, String::as_str).to_owned())
        })
    }
}
