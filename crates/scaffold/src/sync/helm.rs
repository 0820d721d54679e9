//! Generates `helm/values/`: each service's values for the chart `service`.

use std::path::PathBuf;

use cli_base::json;
use project::catalogue::{FLOWS, ROLES};
use project::connections::Pools;
use project::contracts::files::{ContractFiles, PERSONAL, RETIRED};
use project::nats::Config;
use project::{Program, Project, Service};
use sagamesh_contracts::Roles;
use sagamesh_contracts::description::ServiceDescription;
use serde_json::{Value, json};

use super::plan::Plan;
use super::schemas::Schemas;
use super::sidecar::schemas_table;

pub(crate) const FOLDER: &str = "helm/values";

/// The first line of a generated file. Helm merges several files, so a user's own values belong in a second one.
const MARK: &str =
    "# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.";

/// The limit of a service's declarations in its values, and again of its sidecar's. Each goes into a ConfigMap, which holds 1 MiB.
const BYTES_MAX: usize = 900_000;

/// Returns a note for each service whose deployment has to set further variables.
pub(super) fn plan(
    plan: &mut Plan,
    project: &Project,
    services: &[ServiceDescription],
    schemas: &Schemas,
) -> anyhow::Result<Vec<String>> {
    let contracts = plan.contracts(project)?;
    let mut notes = Vec::new();
    for service in services {
        let name = &service.service;
        let written = read(plan, project, name)?;
        if written.as_ref().is_some_and(|written| !written.starts_with(MARK)) {
            continue;
        }
        if written.is_some() {
            notes.extend(variables_to_move(plan, project, name)?);
        }
        let reminder = variable_names(project, name).as_deref().map(reminder).unwrap_or_default();
        let head = values(&project.name, service) + &reminder + &connections(project, name);
        let of_sidecar = sidecar(plan, project, name, schemas)?;
        let declarations = provisioning(plan, project, service, services)? + &bundle(&contracts, name)?;
        check_size(name, declarations.len().max(of_sidecar.len()))?;
        plan.set_text(path(project, name), head + &of_sidecar + &declarations)?;
    }
    Ok(notes)
}

fn check_size(service: &str, bytes: usize) -> anyhow::Result<()> {
    anyhow::ensure!(
        bytes <= BYTES_MAX,
        "the contracts of {service} take {} kB, and its chart can install {} kB: shorten the new schemas or samples, or move \
         events to another service. If you deploy without the chart, empty {FOLDER}/{service}.yaml",
        bytes.div_ceil(1000),
        BYTES_MAX / 1000,
    );
    Ok(())
}

pub(super) fn path(project: &Project, service: &str) -> PathBuf {
    project.root.join(FOLDER).join(format!("{service}.yaml"))
}

/// Whether the service has a values file that `sync` generated and still manages.
pub(super) fn is_generated(plan: &Plan, project: &Project, service: &str) -> anyhow::Result<bool> {
    // Also check the service's name, because a copy such as staging.yaml has the marker too.
    let own_name = format!("\n  service: {}\n", json!(service));
    Ok(read(plan, project, service)?.is_some_and(|written| written.starts_with(MARK) && written.contains(&own_name)))
}

fn read(plan: &Plan, project: &Project, service: &str) -> anyhow::Result<Option<String>> {
    let bytes = plan.bytes(&path(project, service))?;
    Ok(bytes.map(|bytes| String::from_utf8_lossy(&envelope::text::plain(&bytes)).replace("\r\n", "\n")))
}

fn values(project: &str, service: &ServiceDescription) -> String {
    // Kubernetes names cannot contain underscores.
    let name = service.service.replace('_', "-");
    let database = if service.database { format!("existingSecret: {name}-app") } else { "enabled: false".to_owned() };
    // An image name must begin and end with a letter or a digit.
    let project = project.trim_matches(['-', '_']).to_lowercase();
    format!(
        "{MARK}\nnameOverride: \"{name}\"\nimage:\n  repository: {project}/{name}\nnats:\n  existingSecret: {name}-nats\n\
         database:\n  {database}\n"
    )
}

fn connections(project: &Project, service: &str) -> String {
    let pools = project.service(service).ok().and_then(|service| service.pools);
    pools.map(|pools| format!("config:\n  databaseConnectionsMax: {}\n", pools.runtime)).unwrap_or_default()
}

/// Renders the values that put the sidecar beside a program in another language; nothing for other services.
fn sidecar(plan: &Plan, project: &Project, name: &str, schemas: &Schemas) -> anyhow::Result<String> {
    let Ok(Service { subscribers: Some(file), program: Program::Command { migrate, .. }, pools, .. }) =
        project.service(name)
    else {
        return Ok(String::new());
    };
    let declared = plan.subscribers(file, name)?;
    let mut text = declared.text.trim().to_owned();
    // The pod gets only this text, and checks the bodies that the program publishes against these schemas.
    let published: Vec<_> = declared.emitters().into_keys().filter_map(|event| schemas.get_key_value(event)).collect();
    if declared.schemas.is_empty() && !published.is_empty() {
        text += &schemas_table(published);
    }
    let lines: String = text.trim().lines().map(|line| format!("    {line}").trim_end().to_owned() + "\n").collect();
    let migrate = json!(migrate.as_deref().unwrap_or_default());
    let pool_size = pools.and_then(|pools| pools.library);
    let env = pool_size.map(|size| format!("  env:\n    \"{}\": \"{size}\"\n", Pools::LIBRARY_VARIABLE));
    let env = env.unwrap_or_default();
    Ok(format!("sidecar:\n  of: {}\n  migrate: {migrate}\n{env}  subscribers: |\n{lines}", json!(name)))
}

/// The names in a service's `env`, if it has any. Their values are for development, and never go into the chart's.
fn variable_names(project: &Project, service: &str) -> Option<String> {
    let names = Vec::from_iter(project.service(service).ok()?.env.keys().map(|name| name.escape_debug().to_string()));
    (!names.is_empty()).then(|| names.join(", "))
}

fn reminder(names: &str) -> String {
    format!("# mesh.toml sets these for development only: {names}\n")
}

/// Tells the user to deploy the variables of a service's `env`, until `sync` has named them in the service's values.
fn variables_to_move(plan: &Plan, project: &Project, service: &str) -> anyhow::Result<Option<String>> {
    let Some(names) = variable_names(project, service) else { return Ok(None) };
    if read(plan, project, service)?.is_some_and(|written| written.contains(&reminder(&names))) {
        return Ok(None);
    }
    Ok(Some(format!(
        "`env` of {service} serves only `meshctl dev` and sandboxes. Set those of {names} that a deployment needs in your own \
         Helm values (`extraEnv` or `extraEnvFrom`), or in the environment of `meshctl run`"
    )))
}

/// Renders the release's NATS declarations from the project's files. JSON is valid YAML, so values need no further quoting.
fn provisioning(
    plan: &Plan,
    project: &Project,
    service: &ServiceDescription,
    services: &[ServiceDescription],
) -> anyhow::Result<String> {
    let name = &service.service;
    let mut text = format!("provisioning:\n  service: {}\n", json!(name));
    if let Some(consumer) = plan.config(&project.nats.join(format!("consumers/{name}.json")))? {
        text += &block(1, "consumer", &consumer);
    }
    if !service.buckets.is_empty() {
        text += "  buckets:\n";
    }
    for bucket in &service.buckets {
        let config = plan.config(&project.nats.join(format!("buckets/{bucket}.json")))?;
        text += &block(2, bucket, &config.unwrap_or_default());
    }
    let read = |file: &str| plan.json::<Value>(&project.contracts.join(file));
    let flows = read(&format!("catalogue/{FLOWS}"))?.or(read(FLOWS)?).unwrap_or_default();
    // A flow belongs to the service that starts it, so that no other release holds an older copy.
    let is_of =
        |flow: &Value, name: &str| flow["entry"].as_str().is_some_and(|entry| entry.starts_with(&format!("{name}.")));
    // `dev` describes only some of the services.
    let has_values = |other: &&str| is_generated(plan, project, other).unwrap_or_default();
    let releases: Vec<&str> =
        services.iter().map(|other| other.service.as_str()).chain(project.service_names().filter(has_values)).collect();
    let is_ours = |flow: &&Value| is_of(flow, name) || releases.iter().all(|other| !is_of(flow, other));
    let flows: Vec<Value> = flows.as_array().into_iter().flatten().filter(is_ours).cloned().collect();
    let roles = plan.json::<Roles>(&project.contracts.join(ROLES))?.unwrap_or_default().of_service(name);
    let contracts = [
        ("catalogue", read(&format!("catalogue/{name}.json"))?),
        ("flows", (!flows.is_empty()).then(|| flows.into())),
        ("personal", read(PERSONAL)?),
        ("roles", (!roles.is_empty()).then(|| json!(roles))),
    ];
    let contracts: Config = contracts.into_iter().filter_map(|(part, value)| Some((part.to_owned(), value?))).collect();
    Ok(text + &block(1, "contracts", &contracts))
}

/// Renders the files that `provisioning.contracts` does not hold as one text, in which Helm neither merges maps nor rounds numbers.
fn bundle(contracts: &ContractFiles, service: &str) -> anyhow::Result<String> {
    let mut own = contracts.of_service(service)?;
    let needs = Vec::from_iter(own.catalogue()?.services.into_iter().flat_map(|entry| entry.needs.into_values()));
    for (name, bytes) in std::mem::take(&mut own.files) {
        if needs.contains(&name) || [RETIRED, "schemas/lock.json"].contains(&name.as_str()) {
            // A formatter may change the layout of these. Schemas and samples keep theirs, because the lock has their hashes.
            let value: Value = json::parse(&bytes, &own.path.join(&name))?;
            own.files.insert(name, value.to_string().into_bytes());
        } else if name.starts_with("schemas/") || name.starts_with("waivers/") {
            own.files.insert(name, bytes);
        }
    }
    let mut text = "  bundle: |\n    ".to_owned();
    for character in own.bundle().trim_end().chars() {
        match character {
            '\n' => text += "\n    ",
            // JSON allows these in a string, but YAML refuses them or takes them for line breaks.
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}' => {
                text += &format!("\\u{:04x}", u32::from(character));
            }
            _ => text.push(character),
        }
    }
    Ok(text + "\n")
}

/// Renders a YAML map with one line for each field.
fn block(depth: usize, key: &str, fields: &Config) -> String {
    let indent = "  ".repeat(depth);
    let lines: Vec<String> = fields.iter().map(|(field, value)| format!("\n{indent}  {field}: {value}")).collect();
    format!("{indent}{key}:{}\n", if lines.is_empty() { " {}".to_owned() } else { lines.concat() })
}
