//! Builds the sidecar's subscribers from its environment.

use std::net::IpAddr;

use mesh::remote::{Mode, RemoteSubscriber};
use reqwest::Url;

use super::signature::Signer;
use super::webhook::{Clients, Webhook};
use crate::base::outcome::Failure;
use crate::project::subscribers::{
    Address, FILE_VARIABLE, PROGRAM_VARIABLE, Subscriber, Subscribers, TEXT_VARIABLE, http_url,
};

const SECRET_VARIABLE: &str = "MESH_WEBHOOK_SECRET";

/// `None` if no subscribers are configured, so that the program consumes for itself.
pub(super) fn subscribers(
    service: &str,
    variable: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<Option<Vec<RemoteSubscriber>>> {
    let declared = match (variable(FILE_VARIABLE), variable(TEXT_VARIABLE)) {
        (None, None) => return Ok(None),
        (Some(path), None) => Subscribers::read(path.as_ref(), service)?,
        (None, Some(text)) => Subscribers::parse(text.as_bytes(), TEXT_VARIABLE, service)?,
        (Some(_), Some(_)) => return Err(Failure::usage(format!("set {FILE_VARIABLE} or {TEXT_VARIABLE}, not both"))),
    };
    let invalid = |name: &'static str| move |problem: String| Failure::usage(format!("{name}: {problem}"));
    let program =
        variable(PROGRAM_VARIABLE).map(|url| http_url(&url)).transpose().map_err(invalid(PROGRAM_VARIABLE))?;
    let signer =
        variable(SECRET_VARIABLE).map(|secrets| secrets.parse()).transpose().map_err(invalid(SECRET_VARIABLE))?;
    let remote = |subscriber| remote(subscriber, program.as_ref(), signer.clone());
    declared.subscribers.into_iter().map(remote).collect::<anyhow::Result<_>>().map(Some)
}

fn remote(subscriber: Subscriber, program: Option<&Url>, signer: Option<Signer>) -> anyhow::Result<RemoteSubscriber> {
    let Subscriber { name, event, older_majors, address, publishes, mode, policy, concurrency, fairness, .. } =
        subscriber;
    let is_own_program = matches!(address, Address::Path(_));
    let url = match (address, program) {
        (Address::Url(url), _) => url,
        // `Url::join` would take a path that begins with two slashes for another host.
        (Address::Path(path), Some(program)) => format!("{}{path}", program.as_str().trim_end_matches('/')).parse()?,
        (Address::Path(_), None) => {
            return Err(Failure::usage(format!(
                "the `url` of {name} is a path: set {PROGRAM_VARIABLE} to the program's address"
            )));
        }
    };
    // A replay has no secret, and posts to no such URL.
    let is_replay = std::env::var_os(replay::protocol::SANDBOX_VARIABLE).is_some();
    if signer.is_none() && !is_loopback(&url) && !is_replay {
        return Err(Failure::usage(format!(
            "{name} is not on loopback, so its requests must be signed: set {SECRET_VARIABLE}"
        )));
    }
    let expects_events = mode == Mode::Reply && !publishes.is_empty();
    // The runtime's names and types live as long as the process.
    Ok(RemoteSubscriber {
        name: name.leak(),
        event: Box::leak(Box::new(event)),
        older_majors: older_majors.leak(),
        publishes,
        mode,
        policy,
        concurrency: concurrency.into(),
        fairness,
        is_sandboxed: is_own_program,
        transport: Box::new(Webhook {
            clients: Clients::new(policy.timeout)?,
            url,
            signer,
            is_own_program,
            expects_events,
        }),
    })
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only reads the settings; nothing connects.
    fn problem(url: &str, more: &[(&str, &str)]) -> String {
        let text = format!("[subscribers.note]\nevent = \"a.b.v1\"\nurl = {url:?}");
        let variables = [&[(TEXT_VARIABLE, &*text)], more].concat();
        let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        subscribers("notes", variable).err().map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn only_loopback_may_go_unsigned() {
        let secret = format!("whsec_{}", "A".repeat(32));
        for url in ["http://127.0.0.1:1/", "http://[::1]:1/", "http://LOCALHOST/"] {
            assert_eq!(problem(url, &[]), "");
        }
        for url in ["http://notes.invalid/", "http://127.0.0.1.invalid/", "http://localhost.invalid/"] {
            assert!(problem(url, &[]).contains("must be signed"), "{url}");
            assert!(problem("/note", &[(PROGRAM_VARIABLE, url)]).contains("must be signed"), "{url}");
            assert_eq!(problem(url, &[(SECRET_VARIABLE, &secret)]), "");
        }
        assert_eq!(problem("//notes.invalid/", &[(PROGRAM_VARIABLE, "http://localhost")]), "", "it stays a path");
    }

    #[test]
    fn a_bad_setting_is_named_without_its_value() {
        assert!(problem("/note", &[]).contains("set MESH_PROGRAM_URL"));
        for secret in ["whsec_c2hvcnQ=", "hunter2!", "\n"] {
            let problem = problem("http://localhost/", &[(SECRET_VARIABLE, secret)]);
            assert!(problem.starts_with("MESH_WEBHOOK_SECRET: ") && !problem.contains(secret), "{problem}");
        }
    }
}
