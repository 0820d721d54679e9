//! Detects unknown variables with our prefix. They are almost always typos, which would otherwise go unnoticed.

use clap::{Args, Command};

use super::ConfigError;

const PREFIX: &str = "MESH_";

/// Variables of `meshctl`, which may also be set in a shell that starts a service, and those that it sets in a sandbox.
const MESHCTL_VARIABLES: [&str; 8] = [
    capture::protocol::SANDBOX_VARIABLE,
    capture::protocol::SANDBOX_DATABASE_VARIABLE,
    "MESH_STATE_DIR",
    "MESH_NATS_MONITOR_URL",
    "MESH_SUBSCRIBERS",
    "MESH_SUBSCRIBERS_TOML",
    "MESH_PROGRAM_URL",
    "MESH_WEBHOOK_SECRET",
];

/// One error for each variable with the prefix `MESH_` that no flag among `A` reads, naming the nearest one that exists.
///
/// Variables that Kubernetes injects for a service whose name starts with `mesh` are ignored.
pub fn unknown_variables<A: Args>(variables: impl IntoIterator<Item = (String, String)>) -> Vec<ConfigError> {
    let names = variables.into_iter().map(|(name, _)| name);
    let mut unknown = unread(PREFIX, &known_variables::<A>(), names, "--help lists those that exist");
    unknown.retain(|error| !MESHCTL_VARIABLES.contains(&error.variable.as_str()));
    unknown
}

/// Like [`unknown_variables`], for a service's own settings: variables that start with `prefix` and are not in `known`.
pub fn unknown_settings(prefix: &str, known: &[&str], names: impl IntoIterator<Item = String>) -> Vec<ConfigError> {
    let known: Vec<String> = known.iter().map(|name| (*name).to_owned()).collect();
    unread(prefix, &known, names, &format!("there are {}", known.join(", ")))
}

/// The values stay out of the errors: a misspelt MESH_DATABASE_URL carries a password.
fn unread(
    prefix: &str,
    known: &[String],
    names: impl IntoIterator<Item = String>,
    otherwise: &str,
) -> Vec<ConfigError> {
    let ours: Vec<String> = names.into_iter().filter(|name| name.starts_with(prefix)).collect();
    let linked: Vec<&str> = ours.iter().filter_map(|name| name.strip_suffix("_SERVICE_HOST")).collect();
    ours.iter()
        .filter(|name| !known.contains(name) && !is_service_link(name, &linked))
        .map(|name| {
            let problem = match nearest(name, known) {
                Some(near) => format!("unknown variable; did you mean {near}?"),
                None => format!("unknown variable; {otherwise}"),
            };
            ConfigError { variable: name.clone(), value: None, problem }
        })
        .collect()
}

fn known_variables<A: Args>() -> Vec<String> {
    A::augment_args(Command::new("service"))
        .get_arguments()
        .filter_map(|argument| Some(argument.get_env()?.to_str()?.to_owned()))
        .collect()
}

/// Whether the name is one that Kubernetes derives from a service of the namespace: always `<NAME>_SERVICE_HOST`, and
/// with it `<NAME>_SERVICE_PORT..` and `<NAME>_PORT..`.
fn is_service_link(name: &str, linked: &[&str]) -> bool {
    let rest = |service: &&str| name.strip_prefix(*service);
    linked.iter().filter_map(rest).any(|rest| rest.starts_with("_SERVICE_") || rest.starts_with("_PORT"))
}

/// The known name with the fewest edits, if it is close enough to be meant.
fn nearest<'a>(name: &str, known: &'a [String]) -> Option<&'a str> {
    let close_enough = name.len() / 3;
    known
        .iter()
        .map(|candidate| (strsim::levenshtein(name, candidate), candidate.as_str()))
        .filter(|(edits, _)| *edits <= close_enough)
        .min()
        .map(|(_, candidate)| candidate)
}
