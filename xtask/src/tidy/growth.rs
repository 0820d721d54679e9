//! Checks that a public type which no release has recorded can gain a field or a variant without breaking its users.
//!
//! A type is public here if rustdoc shows it, which is also when `cargo xtask released api` records it. Types that a macro
//! declares are not seen.

use std::collections::{BTreeMap, HashSet};

use syn::{Item, UseTree, Visibility};

use super::{Finding, rust};
use crate::released::{CRATES, SNAPSHOTS};
use crate::tree::Tree;

/// A name in a module.
enum Member {
    Module,
    /// A re-export of this path.
    Import(String),
    /// A type that users can construct or match exhaustively.
    Closed(Finding),
}

/// The members of a crate's modules by their paths, and whether each is `pub` and not hidden.
#[derive(Default)]
struct Members(BTreeMap<String, (Member, bool)>);

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let recordings = tree.rust().filter(|(path, _)| path.starts_with(SNAPSHOTS));
    let is_separator = |character: char| !character.is_alphanumeric() && !"_:".contains(character);
    let recorded: HashSet<&str> = recordings.flat_map(|(_, text)| text.split(is_separator)).collect();
    let mut findings = Vec::new();
    for package in CRATES {
        let name = package.replace('-', "_");
        let members = Members::read(tree, &format!("crates/{package}/src/"), &name);
        let closed = members.closed(&name, &name);
        let is_recorded = |finding| closed.iter().any(|(path, it)| *it == finding && recorded.contains(&**path));
        findings.extend(closed.iter().filter(|(_, it)| !is_recorded(*it)).map(|(_, it)| (*it).clone()));
    }
    findings
}

fn parent(path: &str) -> Option<&str> {
    Some(path.rsplit_once("::")?.0)
}

impl Members {
    fn read(tree: &Tree, folder: &str, name: &str) -> Self {
        let mut members = Self::default();
        for (file, text) in tree.rust() {
            let Some(below) = file.strip_prefix(folder) else { continue };
            let module = format!("{name}::{}", below.trim_end_matches(".rs").replace('/', "::"));
            let module = module.trim_end_matches("::mod").trim_end_matches("::lib");
            members.add(file, module, &rust::parsed(text).map(|source| source.items).unwrap_or_default());
        }
        members
    }

    fn add(&mut self, file: &str, module: &str, items: &[Item]) {
        let closed = |name: &syn::Ident| {
            let problem = format!(
                "`{name}` is new, public and cannot grow: give it `#[non_exhaustive]` or a private field, or make it private or `#[doc(hidden)]`"
            );
            Member::Closed(Finding::new(file, name.span().start().line, problem))
        };
        let is_exhaustive =
            |attributes: &[syn::Attribute]| !attributes.iter().any(|it| it.path().is_ident("non_exhaustive"));
        for item in items {
            let (name, member, is_shown) = match item {
                Item::Mod(it) => {
                    if let Some((_, items)) = &it.content {
                        self.add(file, &format!("{module}::{}", it.ident), items);
                    }
                    (&it.ident, Member::Module, is_shown(&it.vis, &it.attrs))
                }
                Item::Enum(it) if is_exhaustive(&it.attrs) => {
                    (&it.ident, closed(&it.ident), is_shown(&it.vis, &it.attrs))
                }
                Item::Struct(it) if is_exhaustive(&it.attrs) && it.fields.iter().all(|field| is_public(&field.vis)) => {
                    (&it.ident, closed(&it.ident), is_shown(&it.vis, &it.attrs))
                }
                Item::Use(it) if is_public(&it.vis) => {
                    self.import(module, module, &it.tree, is_shown(&it.vis, &it.attrs));
                    continue;
                }
                _ => continue,
            };
            self.0.insert(format!("{module}::{name}"), (member, is_shown));
        }
    }

    /// Adds the names that a `use` in `module` takes from the path `from`. A glob has the name `*`, followed by a number.
    fn import(&mut self, module: &str, from: &str, names: &UseTree, is_shown: bool) {
        let (name, target) = match names {
            UseTree::Path(path) => {
                let from = match path.ident.to_string().as_str() {
                    "crate" => module.split("::").take(1).collect(),
                    "super" => parent(from).unwrap_or(from).to_owned(),
                    "self" => from.to_owned(),
                    segment => format!("{from}::{segment}"),
                };
                return self.import(module, &from, &path.tree, is_shown);
            }
            UseTree::Group(group) => return group.items.iter().for_each(|it| self.import(module, from, it, is_shown)),
            UseTree::Name(it) => (it.ident.to_string(), format!("{from}::{}", it.ident)),
            UseTree::Rename(it) => (it.rename.to_string(), format!("{from}::{}", it.ident)),
            UseTree::Glob(_) => (format!("*{}", self.0.len()), from.to_owned()),
        };
        // A path that begins with its own name is another crate, or a function that is named like its module.
        let path = format!("{module}::{name}");
        if !format!("{target}::").starts_with(&format!("{path}::")) {
            self.0.insert(path, (Member::Import(target), is_shown));
        }
    }

    /// The path at which a member is defined.
    fn resolve(&self, path: &str) -> String {
        let Some((module, name)) = path.rsplit_once("::") else { return path.to_owned() };
        let path = format!("{}::{name}", self.resolve(module));
        match self.0.get(&path) {
            Some((Member::Import(target), _)) => self.resolve(target),
            _ => path,
        }
    }

    /// The closed types that are shown at or below `path`, each with its path for users, who write `shown_as` for `path`.
    fn closed(&self, path: &str, shown_as: &str) -> Vec<(String, &Finding)> {
        let path = self.resolve(path);
        if let Some((Member::Closed(finding), is_shown)) = self.0.get(&path) {
            return Vec::from_iter(is_shown.then(|| (shown_as.to_owned(), finding)));
        }
        let members = self.0.iter().filter(|(member, (_, is_shown))| *is_shown && parent(member) == Some(&path));
        let below = |(member, _): (&String, _)| {
            let name = Some(&member[path.len()..]).filter(|name| !name.contains('*'));
            self.closed(member, &format!("{shown_as}{}", name.unwrap_or_default()))
        };
        members.flat_map(below).collect()
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_shown(visibility: &Visibility, attributes: &[syn::Attribute]) -> bool {
    let hides =
        |it: &syn::Attribute| it.path().is_ident("doc") && it.parse_args::<syn::Ident>().is_ok_and(|it| it == "hidden");
    is_public(visibility) && !attributes.iter().any(hides)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shown_type_that_is_new_and_cannot_grow_is_found() {
        let cases = [
            ("pub mod inner;", "pub enum New { A }", 1),
            ("mod inner; pub use inner::{New as Other};", "pub struct New { pub a: u8 }", 1),
            ("mod inner; pub mod shown { pub use crate::inner::*; }", "pub struct New;", 1),
            ("pub mod inner;", "pub enum Old { A }", 1),
            ("pub mod inner; pub use inner::Old;", "pub enum Old { A }", 0),
            ("pub mod inner;", "#[non_exhaustive] pub enum New { A }", 0),
            ("pub mod inner;", "pub struct New { pub a: u8, b: u8 }", 0),
            ("pub mod inner;", "pub(crate) enum New { A }", 0),
            ("#[doc(hidden)] pub mod inner;", "pub enum New { A }", 0),
            ("mod inner; #[doc(hidden)] pub use inner::New; pub use serde;", "pub enum New { A }", 0),
        ];
        for (root, inner, expected) in cases {
            let recording = ("tests/released-api/src/a.rs", "fn a(v: &flows::Old) {}");
            let tree = Tree::of([("crates/flows/src/lib.rs", root), ("crates/flows/src/inner.rs", inner), recording]);
            assert_eq!(check(&tree).len(), expected, "{root} {inner}");
        }
    }
}
