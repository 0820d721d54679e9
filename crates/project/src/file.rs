//! Parses and validates `mesh.toml`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cli_base::toml_file::{self, Located, Mistake};
use envelope::json::Json;
use serde::Deserialize;
use toml::Spanned;

use crate::connections::Pools;
use crate::environment::SET_FOR_EACH_SERVICE;
use crate::language::Language;
use crate::permissions::OPERATOR;
use crate::{Program, Project, Service};

type Variables = BTreeMap<Spanned<String>, String>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    project: ProjectTable,
    #[serde(default)]
    services: BTreeMap<Spanned<String>, ServiceTable>,
    #[serde(default)]
    demo: Demo,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ProjectTable {
    name: Spanned<String>,
    contracts: Option<PathBuf>,
    nats: Option<PathBuf>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ServiceTable {
    bin: Option<Spanned<String>>,
    command: Option<Spanned<Vec<String>>>,
    migrate: Option<Spanned<Vec<String>>>,
    build: Option<Spanned<Vec<String>>>,
    directory: Option<Spanned<PathBuf>>,
    subscribers: Option<Spanned<PathBuf>>,
    describe: Option<Spanned<Vec<String>>>,
    types: Option<Spanned<PathBuf>>,
    port: Option<std::num::NonZeroU16>,
    database: Option<bool>,
    connections: Option<Spanned<u32>>,
    relay: Option<Spanned<bool>>,
    #[serde(default)]
    env: Variables,
    #[serde(default)]
    replay_env: Variables,
}

/// The configuration of `meshctl demo`.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Demo {
    /// The requests, which are sent in order.
    #[serde(default)]
    pub requests: Vec<DemoRequest>,
    /// The requests with `seed`, which fill a new mesh before anything else is sent.
    #[serde(skip)]
    pub seeds: Vec<DemoRequest>,
    /// Has no effect. The shop's `mesh.toml` had it until 0.5.0, and a stored file has to open.
    #[serde(default, rename = "built_in")]
    _built_in: serde::de::IgnoredAny,
}

/// One step of `meshctl demo`: a request, or another team's event.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DemoRequest {
    /// Printed above its flow.
    pub title: String,
    service: Option<Spanned<String>>,
    pub(crate) event: Option<Spanned<String>>,
    #[serde(default)]
    seed: bool,
    /// The HTTP method; `POST` by default.
    pub method: Option<String>,
    /// The URL path, starting with `/`.
    #[serde(default)]
    pub path: String,
    /// Its body as a `Value`, in which long numbers are rounded.
    pub body: Option<serde_json::Value>,
    /// The HTTP headers that are sent, such as one that names the tenant.
    #[serde(default)]
    pub headers: crate::demo_headers::Headers,
    /// The scheduled event, as `<domain>.<event>`, that is made due before this step.
    pub after: Option<String>,
    /// The body that is sent.
    #[serde(skip)]
    pub exact_body: Option<Json>,
}

impl DemoRequest {
    /// The service that receives the request, or whose event is published.
    pub fn service(&self) -> &str {
        match &self.service {
            Some(service) => service.get_ref(),
            None => sagamesh_contracts::Roles::owner(self.event().unwrap_or_default()),
        }
    }

    /// The event that is published in place of a request. The body then overrides the fields of its sample.
    pub fn event(&self) -> Option<&str> {
        self.event.as_ref().map(|event| event.get_ref().as_str())
    }
}

pub(crate) fn parse(bytes: &[u8], root: &Path) -> Result<Project, Mistake> {
    toml_file::parse(bytes, |file, text| {
        crate::demo_keys::check(text)?;
        project(with_exact_bodies(file, text)?, root)
    })
}

fn with_exact_bodies(mut file: File, text: &str) -> Result<File, Located> {
    for (request, body) in file.demo.requests.iter_mut().zip(crate::demo_body::all(text)?) {
        request.body = body.as_ref().and_then(|body| serde_json::to_value(body).ok());
        request.exact_body = body;
    }
    Ok(file)
}

fn project(file: File, root: &Path) -> Result<Project, Located> {
    let File { project, services, mut demo } = file;
    let name = project.name.get_ref();
    if name.is_empty() || !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter)) {
        return Err((project.name.span(), format!("{name:?} cannot name a project: use letters, digits, - and _")));
    }
    for request in &demo.requests {
        let is_own = services.keys().any(|name| name.get_ref() == request.service());
        let name = request.service().escape_debug();
        if let Some(service) = request.service.as_ref().filter(|_| !is_own) {
            return Err((
                service.span(),
                format!("there is no service `{name}`: add [services.{name}], or name another"),
            ));
        }
        if let Some(event) = request.event.as_ref().filter(|_| is_own) {
            return Err((event.span(), format!("`event` is for another team's event: send {name} a request instead")));
        }
    }
    demo.seeds = demo.requests.extract_if(.., |request| request.seed).collect();
    let mut checked: Vec<Service> = Vec::new();
    for (name, table) in services {
        let span = name.span();
        let new = service(name, table, root)?;
        if let Some(problem) = checked.iter().find_map(|other| shared_output(other, &new)) {
            return Err((span, problem));
        }
        checked.push(new);
    }
    Ok(Project {
        root: root.to_owned(),
        name: project.name.into_inner(),
        contracts: root.join(project.contracts.unwrap_or_else(|| "contracts".into())),
        nats: root.join(project.nats.unwrap_or_else(|| "nats".into())),
        services: checked,
        demo,
        added: Vec::new(),
    })
}

/// The problem, if `sync` would write one file with two contents.
fn shared_output(other: &Service, new: &Service) -> Option<String> {
    let name = &other.name;
    if other.describe.as_ref().or(new.describe.as_ref()).is_some() && other.subscribers == new.subscribers {
        return Some(format!("{name} has the same `subscribers`, which is generated: give each service its own"));
    }
    (new.types.is_some() && other.types == new.types && other.directory != new.directory)
        .then(|| format!("{name} has the same `types` and another `directory`: give each directory its own"))
}

/// Checks the keys of a program on a library.
fn check_library(table: &ServiceTable) -> Result<(), Located> {
    if let Some(describe) = table.describe.as_ref().filter(|_| table.subscribers.is_none()) {
        return Err((describe.span(), "`describe` needs `subscribers`, the file that it generates".to_owned()));
    }
    match &table.types {
        Some(types) if table.describe.is_none() => Err((types.span(), "`types` goes with `describe`".to_owned())),
        Some(types) if Language::of_file(types.get_ref()).is_none() => {
            Err((types.span(), "`types` names a file that ends in .ts or .py".to_owned()))
        }
        _ => Ok(()),
    }
}

fn pools(table: &ServiceTable) -> Result<Option<Pools>, Located> {
    let Some(total) = &table.connections else { return Ok(None) };
    if table.database == Some(false) {
        return Err((total.span(), "`connections` goes with a database: remove it".to_owned()));
    }
    let has_library = table.describe.is_some();
    let (least, most) = Pools::totals(has_library).into_inner();
    let refusal = || (total.span(), format!("`connections` of this service must be from {least} to {most}"));
    Pools::of(*total.get_ref(), has_library).ok_or_else(refusal).map(Some)
}

fn service(name: Spanned<String>, table: ServiceTable, root: &Path) -> Result<Service, Located> {
    let span = name.span();
    let name = name.into_inner();
    if !envelope::is_token(&name) {
        let rule = "begin with a lower-case letter, and use at most 32 lower-case letters, digits and _";
        return Err((span, format!("{name:?} cannot name a service: {rule}")));
    }
    if name == OPERATOR {
        return Err((span, format!("`{OPERATOR}` is the NATS user of meshctl: give the service another name")));
    }
    let paths = [&table.directory, &table.subscribers].into_iter().flatten().map(Spanned::span);
    if let Some(span) = paths.chain(table.build.as_ref().map(Spanned::span)).next().filter(|_| table.command.is_none())
    {
        return Err((span, "`build`, `directory` and `subscribers` go with `command`".to_owned()));
    }
    if let Some(file) = table.subscribers.as_ref().filter(|_| table.database == Some(false)) {
        return Err((file.span(), "`subscribers` needs a database, for the sidecar's inbox and outbox".to_owned()));
    }
    check_library(&table)?;
    let pools = pools(&table)?;
    let directory = table.directory.map_or_else(|| root.to_owned(), |directory| root.join(directory.get_ref()));
    let program = match (table.bin, table.command, table.migrate) {
        (Some(bin), Some(_), _) => Err((bin.span(), "a service has `bin` or `command`: remove one".to_owned()))?,
        (_, None, Some(migrate)) => {
            Err((migrate.span(), "`migrate` goes with `command`; a Cargo binary migrates automatically".to_owned()))?
        }
        (bin, None, None) => Program::Cargo(bin.map_or_else(|| name.clone(), Spanned::into_inner)),
        (None, Some(serve), migrate) => {
            Program::Command { serve: command(serve)?, migrate: migrate.map(command).transpose()? }
        }
    };
    let database = table.database.unwrap_or(true);
    let relay = table.relay.filter(|relay| *relay.get_ref());
    if let Some(relay) = relay.as_ref().filter(|_| !database || matches!(program, Program::Cargo(_))) {
        return Err((
            relay.span(),
            "`relay` goes with `command` and a database; a Cargo binary has its own".to_owned(),
        ));
    }
    Ok(Service {
        name,
        program,
        port: table.port.map(u16::from),
        database,
        relay: relay.is_some() || table.subscribers.is_some(),
        subscribers: table.subscribers.map(|file| directory.join(file.get_ref())),
        describe: table.describe.map(command).transpose()?,
        types: table.types.map(|file| directory.join(file.get_ref())),
        directory,
        build: table.build.map(command).transpose()?,
        pools,
        env: variables(table.env)?,
        replay_env: variables(table.replay_env)?,
    })
}

fn command(words: Spanned<Vec<String>>) -> Result<Vec<String>, Located> {
    if words.get_ref().first().is_none_or(String::is_empty) {
        return Err((words.span(), r#"name the program first, as in ["python3", "audit.py"]"#.to_owned()));
    }
    Ok(words.into_inner())
}

fn variables(table: Variables) -> Result<BTreeMap<String, String>, Located> {
    let checked = |(name, value): (Spanned<String>, String)| {
        if SET_FOR_EACH_SERVICE.contains(&name.get_ref().as_str()) {
            return Err((name.span(), format!("meshctl sets {} for each service: remove it", name.get_ref())));
        }
        Ok((name.into_inner(), value))
    };
    table.into_iter().map(checked).collect()
}
