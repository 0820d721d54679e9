//! Checks module layering: a layer uses only those below it, and in every crate sibling modules form no cycle at any depth.
//!
//! A child may use its parent and a parent its children. Re-exports are followed to the module that defines the item, or that takes
//! it from another crate. Tests, and paths inside macro calls, are not looked at.
//!
//! The files of the TypeScript library form no cycle either, not even through imports of types.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};

use super::{Finding, rust};
use crate::tree::{self, Tree};

/// The top-level modules of a crate, from top to bottom. ARCHITECTURE.md draws them.
const LAYERS: [(&str, &[&str]); 2] = [
    (
        "crates/mesh/src/",
        &[
            "testing",
            "runtime",
            "admin",
            "recovery",
            "http",
            "maintenance",
            "consumer",
            "store",
            "delivery",
            "handler",
            "outbox",
            "nats",
            "postgres",
            "base",
        ],
    ),
    ("crates/meshctl/src/", &["cli", "commands"]),
];

/// The folder of the runtime whose modules each belong to the layer of their name.
const SIDECAR: &str = "sidecar";

const TYPESCRIPT: &str = "libraries/typescript/src/";

/// Stops following re-exports at this depth. A longer chain is assumed to be a function with the same name as its module.
const REEXPORTS_MAX: usize = 8;

/// The segments of a path from the root of its crate.
type Path = Vec<String>;

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut crates: BTreeMap<String, &[&str]> =
        tree.ending("/Cargo.toml").map(|(manifest, _)| (manifest.replace("Cargo.toml", "src/"), &[][..])).collect();
    crates.extend(LAYERS.map(|(source, layers)| (source.to_owned(), layers)));
    crates.iter().flat_map(|(source, layers)| check_crate(tree, source, layers)).chain(check_typescript(tree)).collect()
}

fn check_typescript(tree: &Tree) -> Vec<Finding> {
    let mut edges = Edges::new();
    for (file, text) in tree.ending(".ts").filter(|(file, _)| file.starts_with(TYPESCRIPT)) {
        for (index, line) in text.lines().enumerate() {
            let link = line.strip_suffix("\";").and_then(|line| line.split_once(" from \""));
            let Some((_, link)) = link.filter(|(_, link)| link.starts_with('.')) else { continue };
            edges.insert((vec![file.to_owned()], vec![tree::beside(file, link)]), (file, index + 1));
        }
    }
    let cyclic = edges.iter().filter(|((from, to), _)| reaches(&edges, to, from));
    cyclic
        .map(|((_, to), (file, line))| Finding::new(file, *line, format!("is in an import cycle with {}", to[0])))
        .collect()
}

fn check_crate(tree: &Tree, source: &str, layers: &[&str]) -> Vec<Finding> {
    let modules = Modules::read(tree, source);
    let mut findings = Vec::new();
    for layer in layers.iter().filter(|layer| !modules.0.contains_key(&vec![(**layer).to_owned()])) {
        findings.push(Finding::new(
            source,
            0,
            format!("xtask/src/tidy/layers.rs names `{layer}`, which does not exist"),
        ));
    }
    let is_layer = |path: &Path| path.len() == 1 && !layers.is_empty();
    let rank = |path: &Path| layers.iter().position(|layer| *layer == path[0]);
    for (path, module) in
        modules.0.iter().filter(|(path, _)| is_layer(path) && rank(path).is_none() && path[0] != SIDECAR)
    {
        findings.push(Finding::new(
            module.file,
            0,
            format!("give `{}` its layer in xtask/src/tidy/layers.rs", path[0]),
        ));
    }
    let edges = modules.edges();
    for ((from, to), (file, line)) in &edges {
        let importer = from.join("::");
        let imported = to.join("::");
        if is_layer(from) && rank(to) < rank(from) {
            findings.push(Finding::new(file, *line, format!("`{importer}` imports `{imported}`, which is above it")));
        } else if !is_layer(from) && reaches(&edges, to, from) {
            findings.push(Finding::new(file, *line, format!("`{importer}` and `{imported}` are in an import cycle")));
        }
    }
    findings
}

/// Imports between siblings, each with the file and line of its first occurrence.
type Edges<'a> = BTreeMap<(Path, Path), (&'a str, usize)>;

fn sidecar_layer(module: &Path) -> Option<Path> {
    let [folder, layer, ..] = &module[..] else { return None };
    (folder == SIDECAR).then(|| vec![layer.clone()])
}

fn reaches(edges: &Edges<'_>, start: &Path, goal: &Path) -> bool {
    let mut seen = BTreeSet::from([start]);
    let mut open = vec![start];
    while let Some(module) = open.pop() {
        let next = edges.keys().filter(|(from, _)| from == module).map(|(_, to)| to);
        open.extend(next.filter(|to| seen.insert(to)));
    }
    seen.contains(goal)
}

struct Modules<'a>(BTreeMap<Path, Module<'a>>);

#[derive(Default)]
struct Module<'a> {
    file: &'a str,
    /// Each path that the module imports or spells out, as written, with its line.
    paths: Vec<(Path, usize)>,
    /// The names that `use` binds, with their paths as written.
    names: BTreeMap<String, Path>,
}

impl<'a> Modules<'a> {
    fn read(tree: &'a Tree, source: &str) -> Self {
        let module = |(file, text): (&'a str, &str)| {
            let name = file.strip_prefix(source)?.strip_suffix(".rs")?;
            let path = name.split('/').filter(|part| !["lib", "mod"].contains(part)).map(str::to_owned).collect();
            let mut module = Module { file, ..Module::default() };
            module.visit_file(&rust::parsed(text)?);
            Some((path, module))
        };
        let sources = tree.rust().filter(|(file, _)| !tree::is_test(file) && !file.ends_with("/main.rs"));
        Self(sources.filter_map(module).collect())
    }

    fn edges(&self) -> Edges<'a> {
        let mut edges = Edges::new();
        for (from, module) in &self.0 {
            for (path, line) in &module.paths {
                let Some(to) = self.definer(from, path, 0) else { continue };
                let (from, to) = match (sidecar_layer(from), sidecar_layer(&to)) {
                    (Some(layer), None) => (layer, to[..to.len().min(1)].to_vec()),
                    (None, Some(layer)) => (from[..from.len().min(1)].to_vec(), layer),
                    (Some(upper), Some(lower)) if upper != lower => (upper, lower),
                    _ => (from.clone(), to),
                };
                let shared = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
                if shared < from.len() && shared < to.len() {
                    edges.entry((from[..=shared].to_vec(), to[..=shared].to_vec())).or_insert((module.file, *line));
                }
            }
        }
        edges
    }

    /// The module that defines the item that `path` names in the module `from`; `None` for another crate's item.
    fn definer(&self, from: &Path, path: &[String], reexports: usize) -> Option<Path> {
        let mut at = from.clone();
        for (index, segment) in path.iter().enumerate() {
            let child = [&at[..], std::slice::from_ref(segment)].concat();
            match segment.as_str() {
                "crate" => at.clear(),
                "super" => drop(at.pop()),
                "self" => {}
                _ if self.0.contains_key(&child) => at = child,
                _ if index == 0 => return None,
                _ => {
                    let reexport = self.0.get(&at)?.names.get(segment).filter(|_| reexports < REEXPORTS_MAX);
                    let Some(reexport) = reexport else { break };
                    return self.definer(&at, &[reexport, &path[index + 1..]].concat(), reexports + 1).or(Some(at));
                }
            }
        }
        Some(at)
    }
}

impl Module<'_> {
    fn add(&mut self, prefix: &[String], tree: &syn::UseTree) {
        let with = |ident: &syn::Ident| [prefix, &[ident.to_string()]].concat();
        let (ident, name) = match tree {
            syn::UseTree::Path(path) => return self.add(&with(&path.ident), &path.tree),
            syn::UseTree::Group(group) => return group.items.iter().for_each(|tree| self.add(prefix, tree)),
            syn::UseTree::Glob(glob) => return self.paths.push((prefix.to_vec(), glob.star_token.span.start().line)),
            syn::UseTree::Name(name) => (&name.ident, &name.ident),
            syn::UseTree::Rename(rename) => (&rename.ident, &rename.rename),
        };
        self.names.insert(name.to_string(), with(ident));
        self.paths.push((with(ident), ident.span().start().line));
    }
}

impl<'ast> Visit<'ast> for Module<'_> {
    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        if !rust::for_tests(&item.attrs) {
            self.add(&[], &item.tree);
        }
    }

    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !rust::for_tests(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    /// `pub(in crate::store)` imports nothing.
    fn visit_visibility(&mut self, _: &'ast syn::Visibility) {}

    fn visit_path(&mut self, path: &'ast syn::Path) {
        if let Some(first) = path.segments.first().filter(|first| first.ident == "crate" || first.ident == "super") {
            let segments = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
            self.paths.push((segments, first.ident.span().start().line));
        }
        visit::visit_path(self, path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(top: &str, bottom: &str, one: &str, other: &str) -> Vec<String> {
        let tree = Tree::of([
            ("src/lib.rs", "pub use top::Top;"),
            ("src/top.rs", top),
            ("src/bottom/mod.rs", bottom),
            ("src/bottom/one.rs", one),
            ("src/bottom/other.rs", other),
        ]);
        check_crate(&tree, "src/", &["top", "bottom"]).iter().map(Finding::to_string).collect()
    }

    #[test]
    fn imports_that_point_down_or_to_the_parent_pass() {
        let tests = "#[cfg(test)] mod tests { use crate::top::Top; }";
        assert_eq!(
            problems("use crate::bottom::one::One;", "use one::One;", "use super::{Own, other};", tests),
            [""; 0]
        );
    }

    #[test]
    fn an_import_that_points_up_is_found_however_it_is_spelt() {
        for import in ["use crate::top::Top;", "use crate::Top;", "use super::super::top::*;", "fn f(_: crate::Top) {}"]
        {
            assert_eq!(
                problems("", "", import, ""),
                ["src/bottom/one.rs:1: `bottom` imports `top`, which is above it"]
            );
        }
    }

    #[test]
    fn a_cycle_between_siblings_is_found_through_a_reexport() {
        let found = problems("", "pub use one::One;", "use super::other::Other;", "\nuse super::One;");
        assert_eq!(
            found,
            [
                "src/bottom/one.rs:1: `bottom::one` and `bottom::other` are in an import cycle",
                "src/bottom/other.rs:2: `bottom::other` and `bottom::one` are in an import cycle",
            ]
        );
    }

    #[test]
    fn a_cycle_is_found_in_a_crate_without_layers() {
        let files =
            [("a/Cargo.toml", ""), ("a/src/one.rs", "use crate::two::Two;"), ("a/src/two.rs", "use crate::one::One;")];
        let found = check(&Tree::of(files));
        assert_eq!(found[0].to_string(), "a/src/one.rs:1: `one` and `two` are in an import cycle");
    }

    #[test]
    fn a_cycle_is_found_through_an_item_of_another_crate() {
        let found = problems("", "", "pub use far::Kind; use super::other::Other;", "use super::one::Kind;");
        assert_eq!(found.len(), 2, "{found:?}");
    }

    #[test]
    fn a_cycle_of_types_is_found_in_typescript() {
        let found = check_typescript(&Tree::of([
            ("libraries/typescript/src/index.ts", r#"export { one } from "./one.ts";"#),
            ("libraries/typescript/src/one.ts", r#"import type { Two } from "./sub/two.ts";"#),
            ("libraries/typescript/src/sub/two.ts", "import {\n  one,\n} from \"../one.ts\";"),
        ]));
        let places = Vec::from_iter(found.iter().map(|finding| (&finding.path[TYPESCRIPT.len()..], finding.line)));
        assert_eq!(places, [("one.ts", 1), ("sub/two.ts", 3)]);
    }

    #[test]
    fn missing_and_unlisted_layers_are_found() {
        let found = check_crate(&Tree::of([("src/new.rs", "")]), "src/", &["gone"]);
        assert!(found[0].problem.contains("`gone`") && found[1].problem.contains("`new`"), "{found:?}");
    }
}
