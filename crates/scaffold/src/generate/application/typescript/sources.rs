//! Finds where an application's compiler reads, and where it has written.

use std::path::{Component, Path, PathBuf};

use serde_json::Value;
use walkdir::{DirEntry, WalkDir};

use super::json_at;
use crate::generate::application::Application;
use crate::generate::application::progress::output_of;

/// The folder for a new source file. One outside `rootDir` would fail the build, and without that option it would move every output.
pub(super) fn folder(application: &Application) -> PathBuf {
    let root = &application.root;
    // Only the compiler can follow `extends` and `include`, and read comments.
    let compilers = application.folders_upwards().into_iter().map(|folder| folder.join("node_modules/.bin/tsc"));
    let shown = compilers.filter(|it| it.exists()).find_map(|tsc| output_of(root, tsc, &["--showConfig"]));
    let config = shown.and_then(|text| serde_json::from_str(&text).ok());
    let config: Value = config.unwrap_or_else(|| json_at(&root.join("tsconfig.json")));

    let declared = config["compilerOptions"]["rootDir"].as_str().and_then(|path| inside(root, path));
    let files = config["files"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let sources = files.filter(|file| !file.ends_with(".d.ts")).filter_map(|file| inside(root, file));
    let common = sources.filter_map(|file| file.parent().map(Path::to_owned)).reduce(|one, other| {
        one.components().zip(other.components()).take_while(|(a, b)| a == b).map(|(part, _)| part).collect()
    });
    let below = [common, declared].into_iter().flatten().find(|folder| !folder.as_os_str().is_empty());
    below.unwrap_or_else(|| if application.has("src") { "src".into() } else { PathBuf::new() })
}

/// A path of the compiler's as one relative to the application, unless it leads outside.
fn inside(root: &Path, path: &str) -> Option<PathBuf> {
    let whole = root.join(path);
    let relative = whole.strip_prefix(root).ok()?;
    relative.components().all(|part| matches!(part, Component::Normal(_))).then(|| relative.components().collect())
}

/// The path of the application's only file with this name, outside its packages and its hidden folders.
pub(super) fn only_file(root: &Path, name: &str) -> Option<String> {
    let is_own = |entry: &DirEntry| {
        let name = entry.file_name().to_string_lossy();
        name != "node_modules" && !name.starts_with('.')
    };
    let entries = WalkDir::new(root).min_depth(1).into_iter().filter_entry(is_own).flatten();
    let found = Vec::from_iter(entries.filter(|entry| entry.file_name() == name));
    let [file] = found.as_slice() else { return None };
    Some(file.path().strip_prefix(root).ok()?.to_str()?.to_owned())
}
