//! Checks a subscriber's name, and its declarations in the catalogue and the durable consumer.

use anyhow::Context;
use envelope::EventType;
use protocol::nats::covers;
use sagamesh_contracts::catalogue::ServiceEntry;
use serde::Deserialize;

use super::trial::Trial;
use super::{Checked, Rule};

/// The files that declare the events a service consumes and publishes. Paths are relative to the package under test.
#[derive(Debug, Clone, Copy)]
pub struct Declared {
    /// The service's entry in the catalogue.
    pub catalogue: &'static str,
    /// Its durable consumer, in the form of the JetStream API.
    pub durable: &'static str,
}

#[derive(Deserialize)]
struct Durable {
    durable_name: String,
    #[serde(default)]
    filter_subject: String,
    #[serde(default)]
    filter_subjects: Vec<String>,
}

pub(super) fn check<G>(trial: &Trial<G>, declared: &Declared) -> Checked {
    let name = trial.name();
    if !is_kebab_case(name) {
        return trial.broken(Rule::Name, format!("{name:?} is not kebab-case"));
    }
    if trial.bed.registry.iter().filter(|other| other.name() == name).count() != 1 {
        return trial.broken(Rule::Name, "another subscriber of the service has the name too");
    }
    let service = trial.bed.mesh.context().name;
    let entry: ServiceEntry = read(declared.catalogue)?;
    if entry.service != service {
        let seen = format!("{} is about {}, not about {service}", declared.catalogue, entry.service);
        return trial.broken(Rule::Declared, seen);
    }
    let reads = trial.subscriber.reads();
    if let Err(seen) = declares(&entry, name, &reads) {
        return trial.broken(Rule::Declared, format!("{} {seen}", declared.catalogue));
    }
    // The file may be the output of `nats consumer info --json`.
    let file: serde_json::Value = read(declared.durable)?;
    let durable = Durable::deserialize(file.get("config").unwrap_or(&file))
        .with_context(|| format!("{} has an unexpected format", declared.durable))?;
    if durable.durable_name != service {
        let seen = format!("{} is the durable consumer {:?}, not {service}", declared.durable, durable.durable_name);
        return trial.broken(Rule::Declared, seen);
    }
    let filters = || durable.filter_subjects.iter().chain([&durable.filter_subject]);
    for event_type in reads {
        let subjects = format!("evt.{event_type}.*");
        if !filters().any(|filter| covers(filter, &subjects)) {
            return trial
                .broken(Rule::Declared, format!("no filter of {} lets `{subjects}` through", declared.durable));
        }
    }
    Ok(())
}

/// Checks that the catalogue lists every event that the handler published.
pub(super) fn check_published<G>(trial: &Trial<G>, declared: &Declared, published: &[String]) -> Checked {
    let entry: ServiceEntry = read(declared.catalogue)?;
    let reactions = || entry.reactions.iter().filter(|reaction| reaction.subscriber == trial.name());
    let undeclared = published.iter().find(|published| {
        let event = published.rsplit_once(".v").map_or(published.as_str(), |(event, _)| event);
        !reactions().any(|reaction| reaction.emits.iter().any(|emitted| emitted == event))
    });
    match undeclared {
        Some(published) => {
            let seen = format!(
                "the handler published {published}, which {} does not list; add it to `publishes![]` and run `meshctl sync`",
                declared.catalogue
            );
            trial.broken(Rule::Declared, seen)
        }
        None => Ok(()),
    }
}

fn read<T: for<'de> Deserialize<'de>>(path: &str) -> anyhow::Result<T> {
    let bytes = std::fs::read(path).with_context(|| format!("{path} cannot be read"))?;
    serde_json::from_slice(&envelope::text::plain(&bytes)).with_context(|| format!("{path} has an unexpected format"))
}

/// Checks that the reaction is declared with the major version that the code handles, and with the older ones that it upcasts.
/// The error says what the entry lacks.
fn declares(entry: &ServiceEntry, name: &str, reads: &[EventType]) -> Result<(), String> {
    let Some((consumed, older)) = reads.split_last() else { return Ok(()) };
    let reaction = entry.reactions.iter().find(|reaction| reaction.subscriber == name);
    let declared =
        reaction.filter(|reaction| reaction.on == consumed.qualified_name() && reaction.majors == [consumed.major]);
    let Some(reaction) = declared else {
        return Err(format!("has no reaction `{name}` on {consumed}, and on it alone"));
    };
    let older: Vec<u16> = older.iter().map(|event_type| event_type.major).collect();
    if reaction.lifts == older {
        return Ok(());
    }
    Err(format!(
        "declares that `{name}` upcasts the major versions {:?} of {}, but it upcasts {older:?}",
        reaction.lifts,
        consumed.qualified_name()
    ))
}

/// Whether `name` is lower-case alphanumeric words, joined by single hyphens.
fn is_kebab_case(name: &str) -> bool {
    let word = |word: &str| !word.is_empty() && word.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    name.starts_with(|first: char| first.is_ascii_lowercase()) && name.split('-').all(word)
}

#[cfg(test)]
mod tests {
    use super::is_kebab_case;

    #[test]
    fn names_are_words_with_single_hyphens() {
        for name in ["charge-customer", "award-points-v2", "a"] {
            assert!(is_kebab_case(name), "{name}");
        }
        for name in ["", "Charge-Customer", "charge_customer", "charge--customer", "-charge", "charge-", "2-charge"] {
            assert!(!is_kebab_case(name), "{name}");
        }
    }
}
