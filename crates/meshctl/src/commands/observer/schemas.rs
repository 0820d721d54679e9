//! Describes the installed schemas for the observer's pages, with the fields that `contracts docs` lists.

use observer::Schemas;
use observer::view::{EventField, EventSchema};
use project::contracts::files::ContractFiles;
use project::contracts::folder::ContractFolder;
use scaffold::contracts::{FieldDoc, fields};

/// The newest revision of each version. If two owners have one, the first wins, as in the catalogue.
pub(super) fn describe(all: &[ContractFiles]) -> anyhow::Result<Schemas> {
    let folders = all.iter().map(ContractFolder::of).collect::<anyhow::Result<Vec<_>>>()?;
    let mut schemas = Schemas::new();
    for (files, folder) in all.iter().zip(&folders) {
        let retired = files.retired()?;
        let personal = files.personal_fields()?;
        for file in folder.events().into_iter().filter_map(|(event, major)| folder.newest(event, major)) {
            schemas.entry((file.event.clone(), file.major)).or_insert_with(|| EventSchema {
                revision: file.revision,
                description: file.schema["description"].as_str().unwrap_or_default().to_owned(),
                key: file.schema["x-event"]["key"].as_str().unwrap_or_default().to_owned(),
                retired: retired.contains(&file.type_name()),
                fields: fields(file, &folders).into_iter().map(|doc| field(doc, &personal)).collect(),
            });
        }
    }
    Ok(schemas)
}

fn field(FieldDoc { path, form, required, about, read_by }: FieldDoc, personal: &[String]) -> EventField {
    // Everything inside a personal field is personal too.
    let personal = path.split('.').any(|part| personal.iter().any(|name| name == part.trim_end_matches("[]")));
    EventField { path, form, required, personal, description: about, read_by }
}
