//! The example shop's declarations, which commands fall back to when there is no other project.
//!
//! The shop's code is in `meshctl`. Its files are here because programs call `Project::shop` and `Catalogue::built_in` without
//! any setup, in which `meshctl` could hand them in.

pub mod host;
mod load;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cli_base::json;
use include_dir::{Dir, File, include_dir};

use crate::contracts::files::ContractFiles;
use crate::nats::{Config, Declaration, STREAM_FILE, Users};
pub(crate) use load::load as project;

pub(crate) const IS_BUILT_IN: bool = true;

static NATS: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../nats");
static CONTRACTS: [(&str, Dir<'_>); 3] = [
    ("catalogue", include_dir!("$CARGO_MANIFEST_DIR/../../events/catalogue")),
    ("needs", include_dir!("$CARGO_MANIFEST_DIR/../../events/needs")),
    ("schemas", include_dir!("$CARGO_MANIFEST_DIR/../../events/schemas")),
];
const FLOWS: &[u8] = include_bytes!("../../../events/flows.json");
const PERSONAL: &[u8] = include_bytes!("../../../events/personal.json");
const ROLES: &[u8] = include_bytes!("../../../events/roles.json");

/// The shop's embedded contracts, from `events/`.
pub fn contracts() -> anyhow::Result<ContractFiles> {
    let single = [("flows.json", FLOWS), ("personal.json", PERSONAL), ("roles.json", ROLES)];
    let mut files = BTreeMap::from(single.map(|(name, bytes)| (name.to_owned(), bytes.to_vec())));
    for (name, folder) in &CONTRACTS {
        let below = files_below(folder).into_iter();
        files.extend(below.map(|file| (format!("{name}/{}", file.path().display()), file.contents().to_vec())));
    }
    Ok(ContractFiles {
        name: "shop".to_owned(),
        title: "The shop's events".to_owned(),
        path: "(built in)".into(),
        files,
    })
}

/// The shop's embedded NATS declarations, from `nats/`.
pub fn declaration() -> anyhow::Result<Declaration> {
    let file = |name: &str| NATS.get_file(name).map(File::contents).unwrap_or_default();
    let by_name = |folder: &str| -> anyhow::Result<BTreeMap<String, Config>> {
        let files = NATS.get_dir(folder).map(files_below).unwrap_or_default().into_iter();
        let name = |file: &File<'_>| file.path().file_stem().unwrap_or_default().to_string_lossy().into_owned();
        files.map(|file| Ok((name(file), json::parse(file.contents(), file.path())?))).collect()
    };
    Ok(Declaration {
        stream: json::parse(file(STREAM_FILE), STREAM_FILE.as_ref())?,
        side_streams: by_name("streams")?,
        consumers: by_name("consumers")?,
        buckets: by_name("buckets")?,
        users: json::parse::<Users>(file("users.json"), "users.json".as_ref())?.users,
    })
}

/// `events/` and `nats/`, by their paths in a checkout.
pub(crate) fn files() -> anyhow::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let events = contracts()?.files.into_iter().map(|(path, content)| (Path::new("events").join(path), content));
    let nats =
        files_below(&NATS).into_iter().map(|file| (Path::new("nats").join(file.path()), file.contents().to_vec()));
    Ok(events.chain(nats).collect())
}

fn files_below<'a>(folder: &'a Dir<'a>) -> Vec<&'a File<'a>> {
    let files = folder.files().filter(|file| file.path().extension().is_some_and(|extension| extension == "json"));
    files.chain(folder.dirs().flat_map(files_below)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_embedded_files_match_the_checkout() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        assert_eq!(declaration().unwrap(), Declaration::load(&root.join("nats")).unwrap());
        let (built_in, read) = (contracts().unwrap(), ContractFiles::read("shop", &root.join("events")).unwrap());
        assert_eq!(built_in.files.keys().collect::<Vec<_>>(), read.files.keys().collect::<Vec<_>>());
        assert!(built_in.files == read.files && built_in.title == read.title);
    }
}
