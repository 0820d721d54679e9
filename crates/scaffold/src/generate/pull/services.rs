//! Divides another team's contracts by service, and refuses the names that cannot be used as paths.

use cli_base::outcome::Failure;
use cli_base::output::say;
use project::Project;
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use sagamesh_contracts::Roles;

/// The contracts of each service that is not the project's own, under the service's name.
pub(super) fn foreign(project: &Project, all: &ContractFiles) -> anyhow::Result<Vec<ContractFiles>> {
    let mut services = Vec::new();
    for entry in all.catalogue()?.services.iter().filter(|entry| project.service(&entry.service).is_err()) {
        let name = &entry.service;
        if !envelope::is_token(name) {
            return Err(Failure::usage(format!("{name:?} cannot name a service")));
        }
        let mut service = ContractFiles { name: name.clone(), ..all.of_service(name)? };
        service.files.retain(|path, _| is_copied(name, path));
        if let Some(path) = service.files.keys().chain(entry.needs.values()).find(|path| !is_plain(path)) {
            return Err(Failure::usage(format!(
                "{name} names {path:?}, which is not a JSON file inside its contracts"
            )));
        }
        // Parsing the files here keeps a broken one out of the project.
        service.roles()?;
        service.retired()?;
        service.personal_fields()?;
        if ContractFolder::of(&service)?.is_unchecked() {
            say(format_args!("warning: {name} was deployed without its schemas: pull it from its repository"));
        }
        services.push(service);
    }
    Ok(services)
}

/// Waivers concern only their own team, and a service speaks only for the events of its domain.
fn is_copied(service: &str, path: &str) -> bool {
    let of_event = path.strip_prefix("schemas/").filter(|rest| rest.contains('/'));
    !path.starts_with("waivers/") && of_event.is_none_or(|rest| Roles::owner(rest) == service)
}

fn is_plain(path: &str) -> bool {
    let is_name = |part: &str| {
        !part.is_empty() && !part.starts_with('.') && !part.contains('\\') && !part.contains(char::is_control)
    };
    path.ends_with(".json") && path.trim_start_matches("./").split('/').all(is_name)
}
