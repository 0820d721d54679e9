//! Adds a join with a deadline and compensation to a service on a library, with its events and a test.

use std::collections::BTreeMap;

use cli_base::outcome::Failure;
use heck::{ToLowerCamelCase, ToSnakeCase};
use project::language::Language;

use super::code::{Code, Named, is_identifier};
use crate::generate::changes::Changes;
use crate::generate::lookup::Source;
use crate::generate::name::Name;
use crate::sync::sample;

impl Code<'_> {
    /// `sources` are the event that starts it, then `joined` parts, then the failures.
    pub(in crate::generate) fn add_saga(
        &self,
        changes: &mut Changes,
        name: &Name,
        sources: &[Source],
        joined: usize,
    ) -> anyhow::Result<()> {
        let camel = name.camel();
        let exported =
            if self.language == Language::Python { camel.clone() } else { camel.to_lower_camel_case() + "Saga" };
        self.check_name(changes, &exported)?;
        let consumed =
            sources.iter().map(|source| self.consumed(changes, source)).collect::<anyhow::Result<Vec<_>>>()?;
        // The steps read each key as an attribute, which Python respells and TypeScript does not.
        let is_attribute = |key: &str| is_identifier(self.attribute(key).trim_start_matches(['_', '$']));
        if let Some(event) = consumed.iter().find(|event| !is_attribute(event.key())) {
            let key = event.key();
            let event = event.name();
            return Err(Failure::usage(format!("the key {key:?} of {event} is no identifier: add its step by hand")));
        }
        let start = &consumed[0];
        let (parts, failures) = consumed[1..].split_at(joined);
        let revoked = Vec::from_iter(parts.iter().map(|part| format!("{camel}Revoked{}", part.name())));
        let mut used = consumed.clone();
        for event in
            ["Expired", "Completed", "Cancelled"].map(|ending| format!("{camel}{ending}")).iter().chain(&revoked)
        {
            let event = Name::of_saga_event(event)?;
            let key = start.key();
            used.push(self.event(changes, &event, (key, &start.schema["properties"][key]), None)?);
        }
        let expired = Named { schema: start.schema.clone(), ..used[consumed.len()].clone() };
        let cancelling = [failures, &[expired]].concat();
        let each = |snippet: &str, events: &[Named]| self.each(snippet, events, start, &camel);
        let part_names = Vec::from_iter(parts.iter().map(|part| format!("\"{}\"", part.name().to_snake_case())));
        let values = [
            ("steps", &*each("saga_step", parts)?),
            ("cancellations", &self.cancellations(&cancelling)?),
            ("revocations", &each("saga_revocation", parts)?),
            ("samples", &each("saga_sample", parts)?),
            ("names", &part_names.join(", ")),
            ("revoked", &revoked.join(self.separator())),
            ("Start", start.name()),
            ("Saga", &camel),
            ("saga", &name.kebab()),
            ("function", name.snake()),
            ("exported", &exported),
            ("key", &self.attribute(start.key())),
        ];
        self.add(changes, &self.file, &self.snippet("saga", &values)?, &used)?;
        self.add_test(changes, name, &self.snippet("saga_test", &values)?, &used, &[&exported]);
        let path = self.relative(&self.file);
        let revoked = revoked.join(", ");
        changes.next = format!("Next: set the deadline in {path}, and undo each part in a subscriber of {revoked}.");
        Ok(())
    }

    /// A snippet for each event, with a sample that has the key of `start`.
    fn each(&self, snippet: &str, events: &[Named], start: &Named, saga: &str) -> anyhow::Result<String> {
        let filled = |event: &Named| {
            let mut body = sample::of(&event.schema);
            body[event.key()] = sample::of(&start.schema)[start.key()].take();
            let values = [
                ("Part", event.name()),
                ("part", &event.name().to_snake_case()),
                ("partName", &format!("part{}", event.name())),
                ("step_name", &self.step_name(event.step.as_deref())),
                ("part_key", &self.attribute(event.key())),
                ("Revoked", &format!("{saga}Revoked{}", event.name())),
                ("sample", &self.literal(&body, self.indent())),
            ];
            self.snippet(snippet, &values)
        };
        events.iter().map(filled).collect()
    }

    /// The steps that cancel the saga. Events share one if their keys have the same name, unless a step needs its own name.
    fn cancellations(&self, events: &[Named]) -> anyhow::Result<String> {
        let mut groups: BTreeMap<(String, Option<&str>), Vec<&str>> = BTreeMap::new();
        for event in events {
            groups.entry((self.attribute(event.key()), event.step.as_deref())).or_default().push(event.name());
        }
        let mut code = String::new();
        for ((key, step), names) in &groups {
            let failures = names.join(self.separator());
            let suffix = match step {
                Some(_) => format!("_on_{}", failures.to_snake_case()),
                None if groups.len() > 1 => format!("_by_{key}"),
                None => String::new(),
            };
            let step = self.step_name(*step);
            let values = [("failures", &*failures), ("failure_key", key), ("suffix", &suffix), ("step_name", &step)];
            code += &self.snippet("saga_cancellation", &values)?;
        }
        Ok(code)
    }

    /// The argument that names a step.
    fn step_name(&self, name: Option<&str>) -> String {
        match (name, self.language) {
            (None, _) => String::new(),
            (Some(name), Language::Python) => format!("{name:?}"),
            (Some(name), Language::TypeScript) => format!("name: {name:?}, "),
        }
    }

    /// The separator of events: Python has a union where TypeScript has a list.
    fn separator(&self) -> &'static str {
        if self.language == Language::Python { " | " } else { ", " }
    }
}
