//! Renames the crates `mesh`, `contracts` and `testkit` of a project of 0.5.0 or earlier, in its manifests and in its code.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};

use proc_macro2::{TokenStream, TokenTree};
use toml_edit::{Array, Document, DocumentMut, Item, TableLike, Value};
use walkdir::WalkDir;

use super::draft::Draft;
use crate::generate::manifest::PACKAGES;

/// Today's name of one of our packages.
pub(super) fn package(name: &str) -> &str {
    PACKAGES.iter().find(|(_, earlier)| *earlier == name).map_or(name, |(package, _)| package)
}

/// Writes the manifests and the code with today's names. `ours` has the keys under which the project depends on our packages.
///
/// A key stays if the project has a module of that name too, since its paths cannot be told from the crate's.
pub(super) fn convert(
    draft: &mut Draft<'_>,
    mut manifests: Vec<(PathBuf, String)>,
    ours: &BTreeSet<String>,
) -> anyhow::Result<()> {
    let mut sources = Vec::new();
    for path in rust_files(&draft.project.root) {
        if let Some(text) = draft.text(&path)? {
            sources.push((path, text));
        }
    }
    for (package, earlier) in PACKAGES {
        let is_module = sources.iter().any(|(_, text)| declares_module(text, earlier));
        if is_module || !ours.contains(earlier) {
            continue;
        }
        for (_, text) in &mut manifests {
            *text = in_manifest(text, earlier, package)?;
        }
        for (_, text) in &mut sources {
            *text = in_code(text, earlier, &package.replace('-', "_"));
        }
    }
    manifests.iter().chain(&sources).try_for_each(|(path, text)| draft.set_text(path, text))
}

/// `init` wrote a profile for our package `ordering`. Cargo would warn that no package has that name any more.
pub(super) fn drop_profile_of_ordering(manifest: &mut DocumentMut) -> Option<Item> {
    let profiles = manifest.get_mut("profile")?.as_table_like_mut()?;
    let packages = profiles.get_mut("dev")?.as_table_like_mut()?.get_mut("package")?.as_table_like_mut()?;
    let is_ours = packages.get("ordering")?.to_string().contains("# for its simulation");
    if is_ours { packages.remove("ordering") } else { None }
}

fn rust_files(root: &Path) -> Vec<PathBuf> {
    let is_skipped = |name: &str| name.starts_with('.') || ["node_modules", "target", "vendor"].contains(&name);
    let entries = WalkDir::new(root).min_depth(1).sort_by_file_name().into_iter();
    let entries = entries.filter_entry(|entry| !is_skipped(&entry.file_name().to_string_lossy())).flatten();
    entries.map(walkdir::DirEntry::into_path).filter(|path| path.extension().is_some_and(|it| it == "rs")).collect()
}

fn declares_module(code: &str, name: &str) -> bool {
    [";", " {"].iter().any(|end| code.contains(&format!("mod {name}{end}")))
}

fn in_manifest(text: &str, earlier: &str, package: &str) -> anyhow::Result<String> {
    let mut keys = Vec::new();
    find_keys(Document::parse(text)?.as_table(), earlier, &mut keys);
    let text = replaced(text, keys, package);
    let mut manifest: DocumentMut = text.parse()?;
    if let Some(features) = manifest.get_mut("features").and_then(Item::as_table_like_mut) {
        let lists = features.iter_mut().filter_map(|(_, list)| list.as_array_mut());
        lists.flat_map(Array::iter_mut).for_each(|feature| in_feature(feature, earlier, package));
    }
    drop_package_keys(manifest.as_table_mut(), package);
    Ok(manifest.to_string())
}

fn in_feature(feature: &mut Value, earlier: &str, package: &str) {
    let Some(text) = feature.as_str() else { return };
    let dependency = text.strip_prefix("dep:").or_else(|| Some(text.split_once('/')?.0.trim_end_matches('?')));
    if dependency == Some(earlier) {
        let decor = feature.decor().clone();
        *feature = text.replacen(earlier, package, 1).into();
        *feature.decor_mut() = decor;
    }
}

/// Collects the places of the key `name` in the tables of dependencies.
fn find_keys(table: &dyn TableLike, name: &str, keys: &mut Vec<Range<usize>>) {
    for (key, item) in table.iter() {
        let Some(inner) = item.as_table_like() else { continue };
        if key.ends_with("dependencies") {
            keys.extend(inner.key(name).and_then(toml_edit::Key::span));
        } else {
            find_keys(inner, name, keys);
        }
    }
}

/// A dependency that has its package's name needs no key `package`.
fn drop_package_keys(table: &mut dyn TableLike, package: &str) {
    for (key, item) in table.iter_mut() {
        let Some(inner) = item.as_table_like_mut() else { continue };
        if key.get() != package {
            drop_package_keys(inner, package);
        } else if inner.remove("package").is_some()
            && let Some(inline) = item.as_inline_table_mut()
        {
            inline.fmt();
        }
    }
}

/// Code that Rust cannot read stays as it is.
fn in_code(code: &str, earlier: &str, name: &str) -> String {
    let mut paths = Vec::new();
    find_paths(code.parse().unwrap_or_default(), earlier, &mut paths);
    replaced(code, paths, name)
}

/// Collects the places where a path begins with the crate `name`.
fn find_paths(tokens: TokenStream, name: &str, paths: &mut Vec<Range<usize>>) {
    let tokens = Vec::from_iter(tokens);
    let is_colon = |token: &TokenTree| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ':');
    let is_use = |token: &TokenTree| matches!(token, TokenTree::Ident(word) if word == "use");
    for (index, token) in tokens.iter().enumerate() {
        let before = &tokens[..index];
        let after = &tokens[index + 1..];
        match token {
            TokenTree::Group(group) => find_paths(group.stream(), name, paths),
            TokenTree::Ident(word) if word == name => {
                let continues_a_path = matches!(before, [.., parent @ TokenTree::Ident(_), first, second]
                    if is_colon(first) && is_colon(second) && !is_use(parent));
                let begins_a_path = matches!(after, [first, second, ..] if is_colon(first) && is_colon(second));
                if begins_a_path && !continues_a_path {
                    paths.push(word.span().byte_range());
                }
            }
            _ => {}
        }
    }
}

fn replaced(text: &str, mut places: Vec<Range<usize>>, replacement: &str) -> String {
    let mut text = text.to_owned();
    places.sort_by_key(|place| place.start);
    for place in places.into_iter().rev() {
        text.replace_range(place, replacement);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_that_begin_with_the_crate_are_renamed() {
        let code = "// mesh::é\nuse mesh::{Tx, http::post};\nuse ::mesh::Service;\n\
                    fn f(mesh: mesh::Mesh) { other::mesh::g(\"mesh::h\"); mesh.stop(); assert!(mesh::ok()) }";
        let expected = "// mesh::é\nuse sagamesh::{Tx, http::post};\nuse ::sagamesh::Service;\n\
                        fn f(mesh: sagamesh::Mesh) { other::mesh::g(\"mesh::h\"); mesh.stop(); assert!(sagamesh::ok()) }";
        assert_eq!(in_code(code, "mesh", "sagamesh"), expected);
    }

    #[test]
    fn a_dependency_is_renamed_in_each_way_to_write_it() {
        for (before, after) in [
            ("[dependencies]\nmesh.workspace = true # ours\n", "[dependencies]\nsagamesh.workspace = true # ours\n"),
            (
                "[workspace.dependencies]\nmesh = { package = \"sagamesh\", version = \"1\" }\n",
                "[workspace.dependencies]\nsagamesh = { version = \"1\" }\n",
            ),
            (
                "[features]\nmesh = [\"mesh/cron\"]\n[dev-dependencies.mesh]\npackage = \"sagamesh\"\npath = \"mesh\"\n",
                "[features]\nmesh = [\"sagamesh/cron\"]\n[dev-dependencies.sagamesh]\npath = \"mesh\"\n",
            ),
        ] {
            assert_eq!(in_manifest(before, "mesh", "sagamesh").unwrap(), after);
        }
    }
}
