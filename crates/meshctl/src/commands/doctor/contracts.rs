//! Checks that the deployed publishers serve the deployed subscribers, which a rollback or an override can end.

use cli_base::output::Escaped;
use client::broker::Broker;
use client::declarations::{Installed, Override};
use deploy::gate::{Harm, Registry};

use super::{Check, Finding};

const NAME: &str = "contracts";

pub(super) async fn check(broker: &Broker, installed: &Installed) -> Vec<Check> {
    let registry = match Registry::read(broker, installed).await {
        Ok(registry) => registry,
        Err(error) => return vec![Check::skipped(Finding::ContractsUnknown, NAME, format!("{error:#}"))],
    };
    let mut found: Vec<Check> = registry.harms().iter().map(of_harm).collect();
    let unchecked = registry.unchecked();
    if !unchecked.is_empty() {
        let detail = format!("unchecked, for lack of schemas or needs: {}", unchecked.join(", "));
        let remedy = "run `meshctl sync` in their projects, and deploy them";
        found.push(Check::skipped(Finding::ContractsUnchecked, NAME, detail).with_remedy(remedy));
    }
    for record in &installed.0 {
        for Override { service, hash, at, harmed } in &record.history.overrides {
            let owner = &record.owner;
            let harmed = harmed.join(", ");
            let detail = format!("{owner} applied {hash} of {service} at {at}, despite the harm to {harmed}");
            found.push(Check::ok("override", detail));
        }
    }
    found
}

fn of_harm(harm: &Harm) -> Check {
    let publisher = Escaped(harm.publisher());
    let service = Escaped(&harm.service);
    let remedy = format!("deploy a build of {publisher} that publishes it, or one of {service} that does not need it");
    match harm.is_awaited() {
        true => Check::warning(Finding::EventAwaited, NAME, harm.to_string(), remedy),
        false => Check::failed(Finding::ContractBroken, NAME, harm.to_string(), remedy),
    }
}
