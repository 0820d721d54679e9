//! `new service --language`: generates a program in TypeScript or Python that runs beside the sidecar.

use std::path::Path;

use clap::ValueEnum;
use envelope::EventType;
use heck::ToUpperCamelCase;
use serde_json::Value;

use super::changes::{Changes, refuse_existing};
use super::{fill, template};
use crate::commands::sync::sidecar::module;

/// Files that are the same in every such service. They come from the example, where CI lints and type-checks them.
macro_rules! of_example {
    ($app:literal: $($file:literal),*) => {
        &[$(($file, include_str!(concat!("../../../../../examples/polyglot/apps/", $app, "/", $file)))),*]
    };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Language {
    Rust,
    #[value(name = "typescript")]
    TypeScript,
    Python,
}

/// The templates of one language.
pub(super) struct Templates {
    common: &'static [(&'static str, &'static str)],
    main: &'static str,
    subscriber: &'static str,
    /// The route that publishes the first event, for a service that consumes no other's.
    route: &'static str,
    commands: &'static str,
}

const TYPESCRIPT: Templates = Templates {
    common: of_example!("members": ".dockerignore", ".gitignore", "Dockerfile", "app.ts", "migrate.ts", "package.json", "tsconfig.json"),
    main: "main.ts",
    subscriber: template!("app/main.ts.in"),
    route: template!("app/route.ts.in"),
    commands: template!("app/typescript.toml.in"),
};

const PYTHON: Templates = Templates {
    common: of_example!("credits": ".dockerignore", ".gitignore", "Dockerfile", "app.py", "body.py", "build.sh", "migrate.py", "pyproject.toml",
        "requirements.txt", "requirements-dev.txt"),
    main: "main.py",
    subscriber: template!("app/main.py.in"),
    route: template!("app/route.py.in"),
    commands: template!("app/python.toml.in"),
};

impl Language {
    /// `None` for Rust, which needs no sidecar.
    pub(super) fn templates(self) -> Option<&'static Templates> {
        match self {
            Self::Rust => None,
            Self::TypeScript => Some(&TYPESCRIPT),
            Self::Python => Some(&PYTHON),
        }
    }
}

/// The event that the first subscriber consumes, with its schema if it is another project's.
pub(super) type Consumed = (EventType, Option<Value>);

/// Adds the service's files, and returns its part of `mesh.toml`.
pub(super) fn create(
    changes: &mut Changes,
    (root, contracts): (&Path, &Path),
    service: &str,
    templates: &Templates,
    consumed: Option<Consumed>,
) -> anyhow::Result<String> {
    // Cargo takes every folder of `services/` for a package.
    let folder = root.join("apps").join(service);
    refuse_existing([folder.clone()])?;
    let starts_flow = consumed.is_none();
    let if_starting = |text: &'static str| if starts_flow { text } else { "" };
    let (event, need) = consumed.unwrap_or((EventType::new(service, "note_requested", 1)?, None));
    if let Some(need) = need {
        changes.create(contracts.join(format!("needs/{service}/{event}.schema.json")), format!("{need:#}\n"));
    }
    let (name, camel, module) = (event.to_string(), event.name.to_upper_camel_case(), module(&event));
    let values = [
        ("route", if_starting(templates.route)),
        ("service", service),
        ("event", &name),
        ("Event", &camel),
        ("module", &module),
    ];
    let declared = [template!("app/subscribers.toml.in"), if_starting(template!("app/flow.toml.in"))].concat();
    let own = [
        (templates.main, templates.subscriber),
        ("schema.sql", template!("app/schema.sql.in")),
        ("subscribers.toml", &declared),
    ];
    for (file, text) in templates.common.iter().chain(&own) {
        changes.create(folder.join(file), fill(text, &values));
    }
    let published: &[_] = if starts_flow { &[("requested", "entry"), ("taken", "end")] } else { &[("taken", "note")] };
    for (verb, outcome) in published {
        let values =
            [("service", service), ("verb", verb), ("Verb", &verb.to_upper_camel_case()), ("outcome", outcome)];
        let path = contracts.join(format!("schemas/{service}.note_{verb}/v1/r1.schema.json"));
        changes.create(path, fill(template!("app/event.schema.json.in"), &values));
    }
    let run = if starts_flow { "meshctl demo" } else { "meshctl dev" };
    changes.next = format!("Next: run `{run}`, and write your handler in apps/{service}/{}.", templates.main);
    Ok(fill(&[templates.commands, if_starting(template!("app/demo.toml.in"))].concat(), &values))
}
