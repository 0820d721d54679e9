//! Builds the sidecar's subscribers, and what a library adds, from its environment.

use std::net::IpAddr;
use std::sync::Arc;

use cli_base::outcome::Failure;
use reqwest::Url;
use sagamesh::remote::{
    DeclaredEvent, HandlerKind, Library, Mode, ProgramHealth, RemoteOffer, RemoteSubscriber, Transport,
};
use sagamesh::{Policy, Table};

use crate::declared::{self, Checked, Schemas};
use crate::hints::Hints;
use crate::library::{self, LibraryProgram};
use crate::signature::Signer;
use crate::subscribers::{
    Address, CapturedTable, FILE_VARIABLE, PROGRAM_VARIABLE, Subscriber, Subscribers, TEXT_VARIABLE, http_url,
};
use crate::webhook::{Clients, Webhook, below, health_of};

const SECRET_VARIABLE: &str = "MESH_WEBHOOK_SECRET";

/// The parts of a service that the sidecar runs.
#[derive(Default)]
pub(crate) struct Sidecar {
    /// Those that no library serves. `None` without declarations, so that the program consumes for itself.
    pub(crate) subscribers: Option<Vec<RemoteSubscriber>>,
    /// The rows of `mesh.declared_event`.
    pub(crate) events: Option<Vec<DeclaredEvent>>,
    pub(crate) library: Option<Library>,
    pub(crate) tables: Vec<Table>,
    pub(crate) offers: Vec<RemoteOffer>,
    /// The names of the program's personal fields, which an operator's correction must keep out of the stream.
    pub(crate) personal: Vec<&'static str>,
    /// Each saga's name, and the personal fields of its state.
    pub(crate) sagas: Vec<(String, &'static [&'static str])>,
}

/// The settings that all requests to the program share.
struct Sender {
    program: Option<Url>,
    signer: Option<Signer>,
    health: Option<Arc<ProgramHealth>>,
    schemas: Schemas,
    is_replay: bool,
}

pub(crate) fn read(service: &str, variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<Sidecar> {
    let file = variable(FILE_VARIABLE);
    let mut declared = match (&file, variable(TEXT_VARIABLE)) {
        (None, None) => return Ok(Sidecar::default()),
        (Some(path), None) => Subscribers::read(path.as_ref(), service)?,
        (None, Some(text)) => Subscribers::parse(text.as_bytes(), TEXT_VARIABLE, service)?,
        (Some(_), Some(_)) => return Err(Failure::usage(format!("set {FILE_VARIABLE} or {TEXT_VARIABLE}, not both"))),
    };
    let invalid = |name: &'static str| move |problem: String| Failure::usage(format!("{name}: {problem}"));
    let program =
        variable(PROGRAM_VARIABLE).map(|url| http_url(&url)).transpose().map_err(invalid(PROGRAM_VARIABLE))?;
    let signer: Option<Signer> =
        variable(SECRET_VARIABLE).map(|secrets| secrets.parse()).transpose().map_err(invalid(SECRET_VARIABLE))?;
    // A replay's pseudonyms may violate a schema.
    let is_replay = variable(capture::protocol::SANDBOX_VARIABLE).is_some();
    let read = if is_replay { None } else { Some(declared::read(&declared, file.as_deref())?) };
    let (schemas, events) = read.unzip();
    let hints = (declared.has_library && !is_replay).then(Hints::listen).flatten();
    let health_at = |url| health_of(url, signer.clone(), declared.has_library, hints.as_ref().and_then(Hints::port));
    let health = program.as_ref().filter(|_| !is_replay).map(health_at);
    let sender =
        Sender { program, signer, health: health.transpose()?, schemas: schemas.unwrap_or_default(), is_replay };
    let offers = declared.offered.iter().map(|offered| sender.schemas.offer(offered)).collect();
    let personal = declared.personal().map(|name| &*name.clone().leak()).collect();
    let sagas = declared.sagas.iter().map(|saga| (saga.name.clone(), leaked(saga.personal.clone()))).collect();
    let mut subscribers = Vec::new();
    let mut of_library = Vec::new();
    for subscriber in std::mem::take(&mut declared.subscribers) {
        if declared.is_of_library(&subscriber) {
            of_library.push(sender.remote(library::kind(&declared, &subscriber), subscriber)?);
        } else {
            subscribers.push(sender.remote(HandlerKind::Webhook(subscriber.mode), subscriber)?);
        }
    }
    let tables = std::mem::take(&mut declared.tables).into_iter().map(table).collect();
    // A program that only publishes need not listen, so it is asked only for the requests that it has offered to repeat.
    let repeats = sender.program.is_some() && declared.requests.values().any(|it| it.redo || it.recorded && is_replay);
    let mut library = None;
    if repeats || !(of_library.is_empty() && declared.operations.is_empty() && declared.crons.is_empty()) {
        let webhook = sender.webhook("the library", Address::Path(String::new()), Policy::DEFAULT, false)?;
        library = Some(library::new(declared, LibraryProgram { webhook, schemas: sender.schemas, hints }, of_library));
    }
    Ok(Sidecar { subscribers: Some(subscribers), events, library, tables, offers, personal, sagas })
}

/// The runtime's names live as long as the process.
fn leaked(names: Vec<String>) -> &'static [&'static str] {
    names.into_iter().map(|name| &*name.leak()).collect::<Vec<_>>().leak()
}

fn table(CapturedTable { name, keys, personal, as_found }: CapturedTable) -> Table {
    let table = Table::new(name.leak()).personal(leaked(personal));
    let table = if as_found { table.as_found() } else { table };
    keys.into_iter().fold(table, |table, (column, field)| table.key(column.leak(), field.leak()))
}

impl Sender {
    fn remote(&self, kind: HandlerKind, subscriber: Subscriber) -> anyhow::Result<RemoteSubscriber> {
        let Subscriber { name, event, older_majors, address, publishes, mode, options, .. } = subscriber;
        // Any other subscriber may answer with whatever it likes, such as a provider's own JSON.
        let expects_events = mode == Mode::Reply && !publishes.is_empty();
        let webhook = self.webhook(&name, address, options.policy, expects_events)?;
        let is_sandboxed = webhook.is_own_program;
        let mut transport = Box::new(webhook) as Box<dyn Transport>;
        if expects_events {
            transport = Box::new(Checked { transport, schemas: self.schemas.clone() });
        }
        // The runtime's names and types live as long as the process.
        Ok(RemoteSubscriber {
            name: name.leak(),
            event: Box::leak(Box::new(event)),
            older_majors: older_majors.leak(),
            publishes,
            kind,
            options,
            is_sandboxed,
            transport,
        })
    }

    fn webhook(&self, name: &str, address: Address, policy: Policy, expects_events: bool) -> anyhow::Result<Webhook> {
        let is_own_program = matches!(address, Address::Path(_));
        let url = match (address, &self.program) {
            (Address::Url(url), _) => url,
            (Address::Path(path), Some(program)) => below(program, &path)?,
            (Address::Path(_), None) => {
                return Err(Failure::usage(format!(
                    "the `url` of {name} is a path: set {PROGRAM_VARIABLE} to the program's address"
                )));
            }
        };
        // A replay has no secret, and posts to no such URL.
        if self.signer.is_none() && !is_loopback(&url) && !self.is_replay {
            return Err(Failure::usage(format!(
                "{name} is not on loopback, so its requests must be signed: set {SECRET_VARIABLE}"
            )));
        }
        let clients = Clients::new(policy.timeout)?;
        let signer = self.signer.clone();
        let health = self.health.clone().filter(|_| is_own_program);
        Ok(Webhook { clients, url, signer, is_own_program, health, expects_events })
    }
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
        read("notes", variable).err().map(|error| error.to_string()).unwrap_or_default()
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

    #[tokio::test]
    async fn a_program_that_only_publishes_is_asked_only_for_what_it_offers_and_only_if_it_has_an_address() {
        let url = (PROGRAM_VARIABLE, "http://localhost");
        let sandbox = (capture::protocol::SANDBOX_VARIABLE, "replay");
        for (offer, more, is_asked) in [
            ("", &[url, sandbox][..], false),
            ("recorded = true", &[url][..], false),
            ("recorded = true", &[url, sandbox][..], true),
            ("redo = true", &[][..], false),
            ("redo = true", &[url][..], true),
        ] {
            let text = format!("protocol = 1\npublishers.import = []\n[requests.import]\n{offer}");
            let variables = [&[(TEXT_VARIABLE, &*text)], more].concat();
            let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            assert_eq!(read("notes", variable).unwrap().library.is_some(), is_asked, "{offer} {more:?}");
        }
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
