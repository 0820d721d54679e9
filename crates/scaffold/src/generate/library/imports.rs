//! Adds names to the imports of a file in TypeScript or Python, in the order that the usual linters want. Does no I/O.

use std::collections::BTreeSet;
use std::ops::Range;

use project::language::Language;

/// The line length of the generated packages' formatters.
const WIDTH: usize = 120;
/// The modules of Python's standard library that the templates import.
const STANDARD: [&str; 6] = ["datetime", "logging", "os", "pathlib", "typing", "uuid"];

/// `import { a, b } from "module";` or `from module import a, b`; without names, Python's `import module`.
#[derive(Debug)]
pub(super) struct Import {
    pub(super) module: String,
    pub(super) names: Vec<String>,
    lines: Range<usize>,
    /// Whether the statement has nothing but names, and so can be written anew.
    is_plain: bool,
}

/// The imports at the top level.
pub(super) fn parse(language: Language, text: &str) -> Vec<Import> {
    let lines: Vec<&str> = text.lines().collect();
    let (opening, open, close) = match language {
        Language::TypeScript => ("import {", '{', '}'),
        Language::Python => ("from ", '(', ')'),
    };
    let import = |start: usize| {
        if let Some(module) = lines[start].strip_prefix("import ").filter(|_| language == Language::Python) {
            let module = module.split(' ').next()?.to_owned();
            return Some(Import { module, names: Vec::new(), lines: start..start + 1, is_plain: false });
        }
        lines[start].strip_prefix(opening)?;
        let length =
            if lines[start].contains(open) { lines[start..].iter().position(|it| it.contains(close))? } else { 0 };
        let statement = lines[start..=start + length].join(" ");
        let (module, names) = match language {
            Language::TypeScript => {
                let (names, rest) = statement.strip_prefix(opening)?.split_once(close)?;
                (rest.split(['"', '\'']).nth(1)?, names)
            }
            Language::Python => statement.strip_prefix(opening)?.split_once(" import ")?,
        };
        let names = names.split([',', open, close]).map(str::trim).filter(|name| !name.is_empty());
        let is_plain = ["//", "/*", "#"].iter().all(|comment| !statement.contains(comment));
        let module = module.to_owned();
        let names = names.map(str::to_owned).collect();
        Some(Import { module, names, lines: start..start + length + 1, is_plain })
    };
    (0..lines.len()).filter_map(import).collect()
}

/// Splits a template into its imports and the rest.
pub(super) fn split(language: Language, template: &str) -> (Vec<Import>, String) {
    let imports = parse(language, template);
    let is_code = |(at, _): &(usize, &str)| imports.iter().all(|import| !import.lines.contains(at));
    let rest = Vec::from_iter(template.lines().enumerate().filter(is_code).map(|(_, line)| line)).join("\n");
    (imports, rest.trim().to_owned())
}

/// Whether the text has this identifier.
pub(super) fn mentions(text: &str, name: &str) -> bool {
    text.split(|letter: char| !letter.is_alphanumeric() && letter != '_').any(|word| word == name)
}

/// The name under which a file knows an import, such as `B` for `A as B`.
pub(super) fn local(import: &str) -> &str {
    import.rsplit(' ').next().unwrap_or(import)
}

/// Imports `name`, unless the file does already.
pub(super) fn add(language: Language, text: &str, module: &str, name: &str) -> String {
    let imports = parse(language, text);
    let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
    if imports.iter().flat_map(|import| &import.names).any(|imported| local(imported) == local(name)) {
        return text.to_owned();
    }
    if let Some(import) = imports.iter().find(|import| import.is_plain && import.module == module) {
        let names = import.names.iter().map(String::as_str).chain([name]);
        lines.splice(import.lines.clone(), [statement(language, module, names)]);
        return lines.join("\n") + "\n";
    }
    let own = (section(language, module), true, module);
    let before = imports.iter().rfind(|it| (section(language, &it.module), !it.names.is_empty(), &*it.module) <= own);
    let after = imports.iter().find(|import| before.is_none_or(|before| import.lines.start >= before.lines.end));
    let is_beside = |import: &&Import| language == Language::TypeScript || section(language, &import.module) == own.0;
    let new = statement(language, module, [name]);
    let (at, new) = match (before, after) {
        (Some(before), _) if is_beside(&before) => (before.lines.end, new),
        (_, Some(after)) if is_beside(&after) => (after.lines.start, new),
        (Some(before), _) => (before.lines.end, format!("\n{new}")),
        (None, Some(after)) => (after.lines.start, format!("{new}\n")),
        (None, None) => below_header(language, &lines, &new),
    };
    lines.insert(at, new);
    lines.join("\n") + "\n"
}

/// The place and the text of a file's first import by name: below its docstring, its comment and its other imports.
fn below_header(language: Language, lines: &[String], new: &str) -> (usize, String) {
    let last_import = lines.iter().rposition(|line| line.starts_with("import ") && !line.ends_with(['{', ',']));
    let header = match (last_import, language) {
        (Some(last), _) => last + 1,
        (None, Language::TypeScript) => lines.iter().take_while(|line| line.starts_with("//")).count(),
        (None, Language::Python) if lines.first().is_some_and(|line| line.starts_with("\"\"\"")) => {
            let is_end = |(at, line): (usize, &String)| line.matches("\"\"\"").count() > usize::from(at == 0);
            lines.iter().enumerate().position(is_end).map_or(0, |end| end + 1)
        }
        (None, Language::Python) => 0,
    };
    (header, if header > 0 && language == Language::Python { format!("\n{new}") } else { new.to_owned() })
}

/// The standard library comes first, then installed packages, then the package's own modules.
fn section(language: Language, module: &str) -> u8 {
    let top = module.split('.').next().unwrap_or_default();
    match language {
        Language::TypeScript if module.starts_with("node:") => 0,
        Language::Python if STANDARD.contains(&top) || top == "__future__" => 0,
        _ if ["", "events", "generated", "services"].contains(&top) => 2,
        _ => 1,
    }
}

fn statement<'a>(language: Language, module: &str, names: impl IntoIterator<Item = &'a str>) -> String {
    // Constants, then classes, then functions, as isort has them.
    let rank = |name: &&str| {
        let is_constant = name.len() > 1 && *name == name.to_uppercase();
        let is_class = name.starts_with(char::is_uppercase);
        (!is_constant, !is_class, name.to_lowercase())
    };
    let mut names = Vec::from_iter(BTreeSet::from_iter(names));
    names.sort_by_key(rank);
    let column = |indent: &str| String::from_iter(names.iter().map(|name| format!("{indent}{name},\n")));
    let (line, wrapped) = match language {
        Language::TypeScript => (
            format!("import {{ {} }} from \"{module}\";", names.join(", ")),
            format!("import {{\n{}}} from \"{module}\";", column("  ")),
        ),
        Language::Python => (
            format!("from {module} import {}", names.join(", ")),
            format!("from {module} import (\n{})", column("    ")),
        ),
    };
    if line.len() <= WIDTH { line } else { wrapped }
}

#[cfg(test)]
mod tests {
    use super::Language::{Python, TypeScript};
    use super::*;

    #[test]
    fn a_name_joins_its_module_or_gets_a_line_in_its_section() {
        for (language, before, module, after) in [
            (Python, "from events import (\n    C,\n    Ab,\n)\n", "events", "from events import Ab, Bc, C\n"),
            (Python, "from other import Bc\n", "events", "from other import Bc\n"),
            (
                Python,
                "from uuid import A\n\nx = 1\n",
                "events",
                "from uuid import A\n\nfrom events import Bc\n\nx = 1\n",
            ),
            (Python, "from sagamesh import A\n", "uuid", "from uuid import Bc\n\nfrom sagamesh import A\n"),
            (Python, "from events import A  # why\n", "events", "from events import A  # why\nfrom events import Bc\n"),
            (
                Python,
                "from a import A\n\nimport events\n",
                "events",
                "from a import A\n\nimport events\nfrom events import Bc\n",
            ),
            (Python, "\"\"\"Two\nlines.\n\"\"\"\n", "uuid", "\"\"\"Two\nlines.\n\"\"\"\n\nfrom uuid import Bc\n"),
            (TypeScript, "import { z } from 'zod';\n", "zod", "import { Bc, z } from \"zod\";\n"),
            (
                TypeScript,
                "// Events.\nexport {};\n",
                "./a.ts",
                "// Events.\nimport { Bc } from \"./a.ts\";\nexport {};\n",
            ),
        ] {
            assert_eq!(add(language, before, module, "Bc"), after);
        }
    }

    #[test]
    fn any_names_are_imported_once_and_the_code_stays() {
        let mut random = fastrand::Rng::with_seed(63);
        for language in [Python, TypeScript].repeat(20) {
            let mut text = "\ncode()\n".to_owned();
            let mut expected = BTreeSet::new();
            for _ in 0..30 {
                let number = random.usize(..40);
                let module = ["uuid", "sagamesh", "events"][number % 3];
                let name = format!("ARatherLongName{number}");
                text = add(language, &text, module, &name);
                expected.insert((module.to_owned(), name));
            }
            let (imports, rest) = split(language, &text);
            let pairs = imports.iter().flat_map(|it| it.names.iter().map(|name| (it.module.clone(), name.clone())));
            let mut pairs = Vec::from_iter(pairs);
            pairs.sort();
            assert_eq!((pairs, &*rest), (Vec::from_iter(expected), "code()"), "{text}");
        }
    }
}
