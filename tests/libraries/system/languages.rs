//! Holds the manual's table of what each language has against the three APIs.
//!
//! Every name in it has to exist. Every method of a library's service has to be in it, so that a new feature cannot keep its "no".

use std::fs;
use std::path::Path;

use rig::checkout;

use crate::suite::language::{Language, succeeds};

/// The names in the column of a language.
fn names(language: &str) -> Vec<String> {
    let page = fs::read_to_string(checkout("docs/languages.md")).unwrap();
    let mut rows =
        page.lines().filter(|line| line.starts_with("| ")).map(|line| Vec::from_iter(line.split('|').map(str::trim)));
    let column = rows.next().unwrap().iter().position(|title| *title == language).unwrap();
    let cells = rows.map(|row| row[column]).filter(|cell| *cell != "no");
    let name = |code: &str| code.strip_prefix('`').and_then(|it| it.strip_suffix('`')).unwrap().to_owned();
    let names = Vec::from_iter(cells.flat_map(|cell| cell.split(", ")).map(name));
    assert!(names.len() > 20, "{names:?}");
    names
}

fn sources(folder: &Path) -> Vec<String> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|path| if path.is_dir() { sources(&path) } else { vec![fs::read_to_string(path).unwrap()] })
        .collect()
}

/// Whether a file declares a public item, or a member of a type's own `impl` or of a trait.
fn declares(source: &str, name: &str) -> bool {
    let has = |text: &str, start: String| {
        text.match_indices(&start).any(|(at, _)| text[at + start.len()..].starts_with(['(', '<', ':', ' ']))
    };
    let Some((owner, member)) = name.split_once("::") else {
        return ["struct", "trait", "async fn"].iter().any(|kind| has(source, format!("\npub {kind} {name}")));
    };
    source.split("\n}\n").any(|block| {
        let is_in = |owner: String, kinds: [&str; 2]| {
            has(block, owner) && kinds.iter().any(|kind| has(block, format!("\n    {kind} {member}")))
        };
        is_in(format!("\nimpl {owner}"), ["pub fn", "pub async fn"])
            || is_in(format!("\npub trait {owner}"), ["fn", "const"])
    })
}

/// Whether a file of the macros has this attribute, such as `#[call]`, or accepts this option, such as `record =`.
fn expands(source: &str, name: &str) -> bool {
    match name.strip_suffix(" =") {
        Some(option) => {
            let mut lists = source.split("options: &[").skip(1).filter_map(|rest| rest.split(']').next());
            lists.any(|list| list.contains(&format!("{option:?}")))
        }
        None => name.starts_with("#[") && source.contains(&format!("`{name}`")),
    }
}

#[test]
fn the_table_of_languages_holds_for_rust() {
    let runtime = sources(&checkout("crates/mesh/src"));
    let macros = sources(&checkout("crates/macros/src"));
    let is_missing = |name: &String| {
        !runtime.iter().any(|source| declares(source, name)) && !macros.iter().any(|source| expands(source, name))
    };
    assert_eq!(Vec::from_iter(names("Rust").into_iter().filter(is_missing)), [""; 0]);
    for unknown in ["Tx::subscribe", "#[consumer]", "batch ="] {
        assert!(is_missing(&unknown.to_owned()), "{unknown}");
    }
}

#[tokio::test]
async fn the_table_of_languages_holds_for_typescript() {
    let (project, folder) = Language::TypeScript.library().await;
    let names = names("TypeScript");
    let used = |name: &String| match name.strip_suffix(':') {
        Some(option) => format!("options.{option}"),
        None if name.contains('.') => name.clone(),
        None => format!("exported.{name}"),
    };
    let uses = Vec::from_iter(names.iter().map(used)).join(",\n");
    let methods =
        Vec::from_iter(names.iter().filter_map(|name| name.strip_prefix("service.")).map(|it| format!("{it:?}")))
            .join(" | ");
    let program = format!(
        r#"
        import type * as library from "../src/index.ts";
        import type * as testing from "../src/testing/index.ts";
        type Service = library.Service<unknown>;
        declare const exported: typeof library & typeof testing;
        declare const service: Service, saga: library.Saga<object>, tx: library.RequestTx<unknown>;
        declare const operation: ReturnType<Service["operation"]>;
        declare const options: Parameters<Service["subscriber"]>[2] & Parameters<Service["call"]>[2] & Parameters<Service["operation"]>[2];
        export const uses = [{uses}];
        export const unlisted: Record<Exclude<keyof Service, "main" | "registry" | {methods}>, true> = {{}};
        "#
    );
    fs::create_dir(folder.join("table")).unwrap();
    fs::write(folder.join("table/table.ts"), program).unwrap();
    fs::write(
        folder.join("table/tsconfig.json"),
        r#"{ "extends": "../tsconfig.json", "include": ["."], "exclude": [] }"#,
    )
    .unwrap();
    succeeds(&project, &folder, "node node_modules/typescript/bin/tsc --project table").await;
}

#[tokio::test]
async fn the_table_of_languages_holds_for_python() {
    let (project, folder) = Language::Python.library().await;
    let program = format!(
        r#"
import inspect, sagamesh, sagamesh.testing
from sagamesh._handlers import Options
listed = set({:?})
def public(prefix, kind): return {{prefix + name for name in dir(kind) if not name.startswith("_")}}
methods = public("service.", sagamesh.Service)
options = {{name for _, it in inspect.getmembers(sagamesh.Service, inspect.isfunction) for name in inspect.signature(it).parameters}}
known = methods | public("tx.", sagamesh.Tx) | {{*sagamesh.__all__, *sagamesh.testing.__all__}}
known |= {{name + "=" for name in options | set(Options.__annotations__)}}
print(sorted(listed - known), sorted(methods - listed))
"#,
        names("Python")
    );
    fs::write(folder.join("table.py"), program).unwrap();
    let printed = succeeds(&project, &folder, "python3 table.py").await;
    assert_eq!(printed.trim(), "[] ['service.aread_saga', 'service.describe', 'service.main', 'service.read_saga']");
}
