//! Finds the files of a service on a library, and adds code to them.

use std::path::{Path, PathBuf};

use cli_base::outcome::Failure;
use heck::ToUpperCamelCase;
use project::language::Language;
use project::{Project, Service};
use serde_json::{Value, json};

use super::imports::{self, local, mentions};
use super::{modules, template};
use crate::generate::changes::Changes;
use crate::generate::lookup::{FoundEvent, Source};
use crate::generate::name::Name;
use crate::generate::{fill, inert_json};
use crate::sync::types;

/// The code of one service.
pub(in crate::generate) struct Code<'a> {
    pub(super) project: &'a Project,
    pub(super) service: &'a Service,
    pub(super) language: Language,
    /// The file that constructs the service.
    pub(in crate::generate) file: PathBuf,
    /// The module of the package's own events.
    pub(super) events: PathBuf,
    /// The name by which `file` knows the service, if it shows one.
    pub(super) variable: Option<String>,
}

/// An event as the code refers to it.
#[derive(Clone)]
pub(super) struct Named {
    /// The name in an import, or `Name as DomainName`.
    pub(super) import: String,
    /// The file that declares it.
    pub(super) file: PathBuf,
    pub(super) schema: Value,
    /// See [`Source::step`].
    pub(super) step: Option<String>,
}

impl Named {
    pub(super) fn name(&self) -> &str {
        local(&self.import)
    }

    pub(super) fn key(&self) -> &str {
        self.schema["x-event"]["key"].as_str().unwrap_or_default()
    }
}

impl<'a> Code<'a> {
    /// `None` for a service that is not on a library.
    pub(in crate::generate) fn of(project: &'a Project, name: &str) -> anyhow::Result<Option<Self>> {
        Self::after(&Changes::new(&project.root), project, name)
    }

    /// Like [`Self::of`], for a service whose files may be among the `changes`.
    pub(in crate::generate) fn after(
        changes: &Changes,
        project: &'a Project,
        name: &str,
    ) -> anyhow::Result<Option<Self>> {
        let service = project.service(name)?;
        let Some(words) = &service.describe else { return Ok(None) };
        let module = modules::run_by(words);
        let of_module = module.and_then(|module| modules::python_file(service, module, |file| changes.has(file)));
        let named = words.iter().map(|word| service.directory.join(word));
        let mut files = of_module.into_iter().chain(named.map(|file| source_of(service, &file).unwrap_or(file)));
        let Some((language, file)) = files.find_map(|file| Some((Language::of_file(&file)?, file))) else {
            return Err(Failure::usage(match module {
                Some(module) => format!(
                    "the module {module} is neither in the directory of {name} nor in its src/: \
                     name its folder in the service's `env.PYTHONPATH`, or add the code by hand"
                ),
                None => format!("the `describe` of {name} names no .ts or .py file to add to"),
            }));
        };
        let events = format!("events.{}", language.extension());
        let folders = file.ancestors().skip(1).take_while(|folder| folder.starts_with(&service.directory));
        let nearest = folders.map(|folder| folder.join(&events)).find(|file| file.is_file());
        // An adopted application declares its events in the service's own file.
        let generated = Some(service.directory.join(events)).filter(|file| changes.has(file));
        let events = nearest.or(generated).unwrap_or_else(|| file.clone());
        let variable = changes.text(&file).ok().and_then(|text| service_variable(&text).map(str::to_owned));
        Ok(Some(Self { project, service, language, file, events, variable }))
    }

    pub(super) fn variable(&self) -> anyhow::Result<&str> {
        self.variable.as_deref().ok_or_else(|| {
            let file = self.relative(&self.file);
            Failure::usage(format!("{file} neither constructs the service nor calls its `main`: add the code by hand"))
        })
    }

    /// A file of `templates/LANGUAGE/new/`, filled in.
    pub(super) fn snippet(&self, name: &str, values: &[(&str, &str)]) -> anyhow::Result<String> {
        let text = template(self.language, &format!("new/{name}.{}.in", self.language.extension()))?;
        Ok(fill(&fill(text, values), &[("service", &self.service.name), ("variable", self.variable()?)]))
    }

    /// Adds a snippet to a file, with the imports that it uses. In the service's file it goes before the call of `main`.
    pub(super) fn add(&self, changes: &mut Changes, file: &Path, snippet: &str, used: &[Named]) -> anyhow::Result<()> {
        let (own, code) = imports::split(self.language, snippet);
        let own = own.into_iter().flat_map(|it| it.names.into_iter().map(move |name| (it.module.clone(), name)));
        let of_files =
            used.iter().filter(|it| it.file != file).map(|it| (self.module(file, &it.file), it.import.clone()));
        let needed: Vec<_> = own.chain(of_files).filter(|(_, name)| mentions(&code, local(name))).collect();
        changes.edit(file, |text| {
            let text = text.replace("export {};\n", "");
            let text =
                needed.iter().fold(text, |text, (module, name)| imports::add(self.language, &text, module, name));
            Ok(self.inserted(&text, &code))
        })
    }

    fn inserted(&self, text: &str, code: &str) -> String {
        let lines: Vec<&str> = text.lines().collect();
        let is_statement = |line: &&str| !line.is_empty() && !line.starts_with([' ', '\t', '}', ')']);
        let main = self.variable.as_ref().map(|variable| format!("{variable}.main("));
        let call = main.and_then(|main| lines.iter().rposition(|line| line.contains(&main)));
        let at = call.and_then(|call| lines[..=call].iter().rposition(is_statement)).unwrap_or(lines.len());
        let gap = if self.language == Language::Python { "\n\n\n" } else { "\n\n" };
        let parts = [lines[..at].join("\n"), code.to_owned(), lines[at..].join("\n")];
        Vec::from_iter(parts.iter().map(|part| part.trim()).filter(|part| !part.is_empty())).join(gap) + "\n"
    }

    /// How `importer` names `file`.
    fn module(&self, importer: &Path, file: &Path) -> String {
        let below = |folder: &Path| Some(file.strip_prefix(folder).ok()?.to_string_lossy().into_owned());
        if self.language == Language::Python {
            return modules::python_module(self.service, file);
        }
        let found = importer.ancestors().skip(1).enumerate().find_map(|(up, folder)| Some((up, below(folder)?)));
        let Some((up, path)) = found else { return String::new() };
        let start = if up == 0 { "./".to_owned() } else { "../".repeat(up) };
        format!("{start}{}{}", path.trim_end_matches(".ts"), self.import_ending())
    }

    /// The ending of a relative import in TypeScript. An existing application's compiler may refuse `.ts`.
    fn import_ending(&self) -> &'static str {
        let text = |file: &str| std::fs::read_to_string(self.service.directory.join(file));
        let options = ["allowImportingTsExtensions", "rewriteRelativeImportExtensions"];
        if !text("tsconfig.json").is_ok_and(|config| options.iter().all(|option| !config.contains(option))) {
            return ".ts";
        }
        let manifest: Option<Value> = text("package.json").ok().and_then(|text| serde_json::from_str(&text).ok());
        if manifest.is_some_and(|it| it["type"] == "module") { ".js" } else { "" }
    }

    /// Refuses a name that the file has already, or imports.
    pub(super) fn check_free(&self, changes: &Changes, file: &Path, name: &str) -> anyhow::Result<()> {
        let text = changes.text(file)?;
        let declares = |line: &str| {
            let rest = ["const ", "class ", "def ", "function "].iter().find_map(|word| Some(line.split_once(word)?.1));
            rest.and_then(|rest| rest.split(['(', ' ', ':']).next()) == Some(name) && !line.starts_with(' ')
        };
        let imports = imports::parse(self.language, &text);
        if text.lines().any(declares) || imports.iter().flat_map(|it| &it.names).any(|it| local(it) == name) {
            return Err(Failure::usage(format!("{} has a `{name}` already: choose another name", self.relative(file))));
        }
        Ok(())
    }

    pub(super) fn relative(&self, file: &Path) -> String {
        file.strip_prefix(&self.project.root).unwrap_or(file).display().to_string()
    }

    /// Finds a consumed event. Of another project's event the service gets a copy of the schema, from which `sync` makes a type.
    pub(super) fn consumed(&self, changes: &mut Changes, source: &Source) -> anyhow::Result<Named> {
        let Service { name: service, directory, types, .. } = self.service;
        let project = self.project;
        let FoundEvent { event_type, schema, .. } = source.find(project)?;
        if types::is_of_package(project, directory, &event_type) {
            let name = types::plain_name(&event_type);
            let declares = |file: &&PathBuf| changes.text(file).is_ok_and(|text| mentions(&text, &name));
            let file = [&self.events, &self.file].into_iter().find(declares).ok_or_else(|| {
                let events = self.relative(&self.events);
                Failure::usage(format!("found no `{name}` in {events}: declare or import {event_type} there under that name, or add the code by hand"))
            })?;
            return Ok(Named { import: name, file: file.clone(), schema, step: source.step.clone() });
        }
        let Some(file) = types.clone() else {
            return Err(Failure::usage(format!(
                "{service} has no types of other services' events: set `types` for it"
            )));
        };
        let mut import = source.copy_for(changes, project, self.service, &event_type, &schema)?;
        if changes.text(&self.events).is_ok_and(|own| mentions(&own, &import)) {
            import = format!("{import} as {}{import}", event_type.domain.to_upper_camel_case());
        }
        Ok(Named { import, file, schema, step: source.step.clone() })
    }

    /// Creates a test file from a snippet, which may use these events and the service's `exports`.
    pub(super) fn add_test(&self, changes: &mut Changes, name: &Name, snippet: &str, used: &[Named], exports: &[&str]) {
        // The snippets are written for the compiler's options of a new project, and would break another build.
        if self.language == Language::TypeScript && self.import_ending() != ".ts" {
            return;
        }
        let file = self.service.directory.join(match self.language {
            Language::TypeScript => format!("{}.{}.test.ts", self.service.name, name.kebab()),
            Language::Python => format!("tests/test_{}_{}.py", self.service.name, name.snake()),
        });
        let of_events = used.iter().map(|it| (&it.file, it.import.as_str()));
        let needed = of_events.chain(exports.iter().map(|name| (&self.file, *name)));
        let text =
            needed.filter(|(_, name)| mentions(snippet, local(name))).fold(snippet.to_owned(), |text, (from, name)| {
                imports::add(self.language, &text, &self.module(&file, from), name)
            });
        changes.create(file, text);
    }

    /// A body as a literal, on lines of its own that begin with `indent`.
    pub(super) fn literal(&self, value: &Value, indent: &str) -> String {
        let is_python = self.language == Language::Python;
        let inner = format!("{indent}{}", if is_python { "    " } else { "  " });
        let field = |(name, value): (&String, &Value)| {
            let name = if is_python || !is_identifier(name) { inert_json(&json!(name)) } else { name.clone() };
            format!("{inner}{name}: {},\n", self.literal(value, &inner))
        };
        let item = |value: &Value| format!("{inner}{},\n", self.literal(value, &inner));
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                format!("{{\n{}{indent}}}", String::from_iter(fields.iter().map(field)))
            }
            Value::Array(items) if !items.is_empty() => {
                format!("[\n{}{indent}]", String::from_iter(items.iter().map(item)))
            }
            Value::Bool(_) if is_python => value.to_string().to_upper_camel_case(),
            _ => inert_json(value),
        }
    }

    /// How the code names a field of an event.
    pub(super) fn attribute(&self, field: &str) -> String {
        match self.language {
            Language::TypeScript => field.to_owned(),
            Language::Python => types::attribute(field),
        }
    }
}

/// The variable that a file assigns the service to at its top level, or else the one whose `main` it calls.
fn service_variable(text: &str) -> Option<&str> {
    text.lines().find_map(constructed).or_else(|| text.lines().rev().find_map(receiver_of_main))
}

fn constructed(line: &str) -> Option<&str> {
    let (target, value) = line.trim_start_matches("export ").trim_start_matches("const ").split_once(" = ")?;
    let constructor = value.split(['(', '<', '[']).next()?.trim_start_matches("sagamesh.");
    let variable = target.split(':').next()?;
    (["Service", "service"].contains(&constructor) && is_identifier(variable)).then_some(variable)
}

fn receiver_of_main(line: &str) -> Option<&str> {
    let (before, _) = line.split_once(".main(")?;
    before.rsplit([' ', '\t', '(']).next().filter(|name| is_identifier(name))
}

/// The source of a compiled file, if it is where `init` puts it: beside the generated types.
fn source_of(service: &Service, compiled: &Path) -> Option<PathBuf> {
    let source = service.types.as_ref()?.with_file_name(compiled.file_name()?).with_extension("ts");
    (compiled.extension()? == "js" && source.is_file()).then_some(source)
}

pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphabetic())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_is_found_under_any_name() {
        for (text, variable) in [
            ("service = Service(\n    \"a\",\n)\nother.main()", Some("service")),
            ("mesh: Service[Any] = sagamesh.Service(\"a\", db)", Some("mesh")),
            ("export const billing = sagamesh.service<Db>(\"a\");", Some("billing")),
            ("const mail = mailService(\"a\");\nconst mesh = service(\"a\");", Some("mesh")),
            ("from shop import ours\n\nif __name__ == \"__main__\":\n    ours.main(app)", Some("ours")),
            ("def create():\n    inner = Service(\"a\", db)\ncreate().main()", None),
        ] {
            assert_eq!(service_variable(text), variable, "{text}");
        }
    }
}
