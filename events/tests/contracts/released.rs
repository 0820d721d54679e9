//! Released contracts never change: committed schemas equal the code, and every file matches its hash in `lock.json`.
//!
//! `BLESS=1 cargo test -p events` rewrites the schemas that are not released yet. `cargo xtask schemas` releases them: it sets
//! `RELEASE_CONTRACTS`, which adds them to the lock.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    sync::Once,
};

use events::EventDeclaration;
use serde_json::Value;
use sha2::{Digest, Sha256};

pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("schemas")
}

/// `schemas/<domain>.<event>`.
pub(crate) fn folder(declared: &EventDeclaration) -> PathBuf {
    let event_type = &declared.event_type;
    root().join(event_type.qualified_name())
}

/// The path of its newest schema below `schemas`.
fn schema_name(declared: &EventDeclaration) -> String {
    let event_type = &declared.event_type;
    format!("{}/v{}/r{}.schema.json", event_type.qualified_name(), event_type.major, declared.revision)
}

fn schema_text(declared: &EventDeclaration) -> String {
    let mut text = serde_json::to_string_pretty(&declared.schema).expect("a schema is JSON");
    text.push('\n');
    text
}

pub(crate) fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Every file under `folder`, sorted.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display())) {
        let path = entry.expect("a readable folder").path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

const LOCK: &str = "lock.json";

fn lock(root: &Path) -> BTreeMap<String, String> {
    fs::read(root.join(LOCK)).map_or_else(|_| BTreeMap::new(), |text| serde_json::from_slice(&text).expect("a lock"))
}

/// Every file but the lock by its path below `root`, with its hash.
fn hashes(root: &Path) -> BTreeMap<String, String> {
    let contracts = files(root).into_iter().filter(|path| *path != root.join(LOCK));
    contracts
        .map(|path| {
            let name = path.strip_prefix(root).expect("below the root").to_str().expect("UTF-8").to_owned();
            let hash = Sha256::digest(read(&path)).iter().map(|byte| format!("{byte:02x}")).collect();
            (name, hash)
        })
        .collect()
}

/// Writes drafts or releases them, if the environment asks for it; once for all tests.
fn bless() {
    static BLESSED: Once = Once::new();
    BLESSED.call_once(|| {
        if std::env::var_os("BLESS").is_some() {
            write_drafts(&root());
        }
        if std::env::var_os("RELEASE_CONTRACTS").is_some() {
            release(&root());
        }
    });
}

/// Writes the schemas of the code that are not in the lock.
fn write_drafts(root: &Path) {
    let locked = lock(root);
    for declared in events::published() {
        let name = schema_name(&declared);
        if !locked.contains_key(&name) {
            let path = root.join(name);
            fs::create_dir_all(path.parent().expect("a file has a folder")).expect("a writable folder");
            fs::write(&path, schema_text(&declared)).expect("a writable folder");
        }
    }
}

/// Adds new files to the lock, after which they must not change.
fn release(root: &Path) {
    let mut locked = lock(root);
    for (name, hash) in hashes(root) {
        locked.entry(name).or_insert(hash);
    }
    let mut text = serde_json::to_string_pretty(&locked).expect("a lock is JSON");
    text.push('\n');
    fs::write(root.join(LOCK), text).expect("a writable folder");
}

#[test]
fn the_newest_schema_is_the_code() {
    bless();
    for declared in events::published() {
        let path = root().join(schema_name(&declared));
        let committed = fs::read_to_string(&path)
            .unwrap_or_else(|error| panic!("{}: {error}; BLESS=1 writes a new revision", path.display()));
        assert!(
            committed == schema_text(&declared),
            "{} differs from the code. Released schemas never change: raise REVISION for an added optional field or \
             code, MAJOR for anything else, then run with BLESS=1",
            path.display()
        );
    }
}

/// The files contain no revision, major version or event that the code does not know.
#[test]
fn the_code_knows_every_released_schema() {
    bless();
    for path in files(&root()).iter().filter(|path| path.to_string_lossy().ends_with(".schema.json")) {
        let schema: Value = serde_json::from_slice(&read(path)).expect("JSON");
        let id = schema["$id"].as_str().expect("an $id");
        let known = events::all().iter().any(|declared| {
            let event_type = &declared.event_type;
            let event = format!("urn:mesh:schema:{}:", event_type.qualified_name());
            let version = id.strip_prefix(&event).and_then(|rest| rest.split_once(':'));
            version.is_some_and(|(major, revision)| {
                let major = major.parse().unwrap_or(u16::MAX);
                let revision = revision.parse().unwrap_or(u16::MAX);
                let read = major == event_type.major || declared.lifts_from.contains(&major);
                let newest = if major == event_type.major { declared.revision } else { u16::MAX };
                let version = format!("v{major}/r{revision}.schema.json");
                read && revision <= newest && *path == folder(declared).join(version)
            })
        });
        assert!(known, "{}: {id}", path.display());
    }
}

#[test]
fn released_files_are_never_edited_or_removed() {
    bless();
    let locked = lock(&root());
    let found = hashes(&root());
    for (name, hash) in &locked {
        assert_eq!(found.get(name), Some(hash), "{name} was edited or removed after its release");
    }
    let new: Vec<_> = found.keys().filter(|name| !locked.contains_key(*name)).collect();
    assert!(new.is_empty(), "not in lock.json: {new:?}; `cargo xtask schemas` releases them");
}

/// Consumers in other languages compare bytes too: keys are in order, with one trailing newline.
#[test]
fn schema_files_are_in_canonical_form() {
    bless();
    for path in files(&root()).iter().filter(|path| path.to_string_lossy().ends_with(".schema.json")) {
        let text = String::from_utf8(read(path)).expect("UTF-8");
        let value: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(text, format!("{}\n", serde_json::to_string_pretty(&value).expect("JSON")), "{}", path.display());
    }
}

/// Regenerating expected files with `BLESS=1` must not release an unfinished contract.
#[test]
fn only_a_release_changes_the_lock() {
    let root = Path::new(env!("CARGO_TARGET_TMPDIR")).join("released");
    let _ = fs::remove_dir_all(&root);
    fs::create_dir_all(&root).expect("a writable folder");
    write_drafts(&root);
    let drafts = hashes(&root);
    assert_eq!(drafts.len(), events::published().len());
    assert_eq!(lock(&root), BTreeMap::new());

    let spoil = || fs::write(root.join(drafts.keys().next().expect("a schema")), "{}").expect("a writable folder");
    spoil();
    write_drafts(&root);
    assert_eq!(hashes(&root), drafts, "a draft follows the code");
    release(&root);
    assert_eq!(lock(&root), drafts);
    spoil();
    write_drafts(&root);
    release(&root);
    assert_ne!(hashes(&root), drafts, "nothing is written over what was released");
    assert_eq!(lock(&root), drafts);
}
