//! Runs the simulations of `crates/ordering`, and shows that they find each fault whose fix is taken out.
//!
//! The first simulation models a JetStream consumer, with deliveries that are late, overtaken or lost, every `deliver_policy`, outdated
//! positions, rewinds, deleted messages, and replicas that join, stop, pause, disconnect and die. It has no restored stream, and its
//! database is only an inbox. Tests on real servers cover those, and the order of parked deliveries.
//!
//! The second models the recovery from a failover, with or without `mesh.key_order`. It exempts about a tenth of its joins and
//! accounts, whose history the stream cannot show. Its survey of the stream and its claims are models, and it has no requests, timers
//! or outside calls.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use clap::Args;

use crate::tree;

const CRATE: &str = "crates/ordering";

/// The test programs that simulate the replicas and the recovery.
const SIMULATIONS: [&str; 2] = ["simulation", "recovery"];

/// A fix of a fault in ordering or recovery, and the code without it.
struct Mutation {
    fault: &'static str,
    file: &'static str,
    fixed: &'static str,
    broken: &'static str,
}

const MUTATIONS: [Mutation; 21] = [
    Mutation {
        fault: "a floor of 0 is taken to mean that nothing is unsettled",
        file: "catch_up.rs",
        fixed: "Start::Time(time) => last_before(source, \">\", time, until).await",
        broken: "Start::Time(_) => Ok(until)",
    },
    Mutation {
        fault: "a floor of 0 is taken for the consumer's start",
        file: "catch_up.rs",
        fixed: "if acknowledged.sequence > 0 {",
        broken: "if true {",
    },
    Mutation {
        fault: "events that `last_per_subject` passes over are read",
        file: "catch_up.rs",
        fixed: "range.start < *end",
        broken: "false",
    },
    Mutation {
        fault: "a read ends at an outdated position of the consumer",
        file: "catch_up.rs",
        fixed: "after + 1..until + 1",
        broken: "after + 1..until.min(consumer.delivered.sequence) + 1",
    },
    Mutation {
        fault: "a delivery that was overtaken counts as lost",
        file: "sequencer.rs",
        fixed: "*arrived_at + OVERTAKEN_FOR",
        broken: "*arrived_at",
    },
    Mutation {
        fault: "a lost delivery goes unnoticed",
        file: "sequencer.rs",
        fixed: "if number == self.end.number + 1 {",
        broken: "if number > self.end.number {",
    },
    Mutation {
        fault: "a rewind goes unnoticed",
        file: "sequencer.rs",
        fixed: "        } else {\n            self.rewound(now)",
        broken: "        } else {\n            Arrival::Accepted",
    },
    Mutation {
        fault: "deliveries that were kept back survive a rewind",
        file: "share.rs",
        fixed: "self.fenced.retain(|sequence, _| *sequence <= position.sequence);",
        broken: "",
    },
    Mutation {
        fault: "a new owner reads nothing",
        file: "share.rs",
        fixed: "buckets.contains(bucket).then_some(at)",
        broken: "buckets.contains(bucket).then_some(until)",
    },
    Mutation {
        fault: "a bucket goes live though a delivery was lost during its read",
        file: "share.rs",
        fixed: "let is_live = self.sequencer.is_intact();",
        broken: "let is_live = true;",
    },
    Mutation {
        fault: "a new pull trusts that nothing was missed",
        file: "share.rs",
        fixed: "self.fence(Buckets::ALL);\n        self.fenced.clear();",
        broken: "",
    },
    Mutation {
        fault: "released messages count as settled",
        file: "share.rs",
        fixed: "self.progress.dropped(message.position());",
        broken: "",
    },
    Mutation {
        fault: "waiting messages are announced as settled",
        file: "share.rs",
        fixed: "lanes.waiting().map(Message::position).chain(running)",
        broken: "running",
    },
    Mutation {
        fault: "a key goes on after its worker has lost a message",
        file: "share.rs",
        fixed: "self.role = Role::StartingOver;",
        broken: "",
    },
    Mutation {
        fault: "a failing key fills the acknowledgement window",
        file: "crowding.rs",
        fixed: "lanes.pick_crowding(key_max, tenant_max, may_park);",
        broken: "",
    },
    Mutation {
        fault: "an answer that had not committed goes before a saga's step",
        file: "recovery/plan.rs",
        fixed: "saga.is_impure |= !is_pure;",
        broken: "saga.is_impure = true;",
    },
    Mutation {
        fault: "an answer that is being retried goes before a plain subscriber's step",
        file: "recovery/plan.rs",
        fixed: "missed.standing == Standing::Open",
        broken: "missed.standing != missed.standing",
    },
    Mutation {
        fault: "a step that diverges is tried only after deliveries of its own keys",
        file: "recovery/order.rs",
        fixed: "&& !self.handle_spare(index).await?",
        broken: "",
    },
    Mutation {
        fault: "a parked delivery that a step had waited for is not redone",
        file: "recovery/order.rs",
        fixed: "may_run(quiet, Reach::Paused,",
        broken: "may_run(quiet, Reach::Doubted,",
    },
    Mutation {
        fault: "a delivery that had left its key's queue holds back a step",
        file: "recovery/order.rs",
        fixed: "work.release(*letter).await?;",
        broken: "",
    },
    Mutation {
        fault: "steps of one key are redone in the order of the relay",
        file: "recovery/steps.rs",
        fixed: "if are_ordered(earlier, later) &&",
        broken: "if false &&",
    },
];

/// Arguments of `cargo xtask simulate`.
#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// The seeds to run; a single one, such as 17..18, prints each step
    #[arg(long, default_value = "0..10000", value_name = "FIRST..END")]
    seeds: String,
    /// Take out each fix of a fault in ordering or recovery, and require its simulation to fail
    #[arg(long)]
    mutations: bool,
}

impl Simulate {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let copy = tree::target().join("simulation");
        stage(&copy)?;
        if !self.mutations {
            return SIMULATIONS.iter().try_for_each(|name| tree::run(&mut self.simulation(&copy, name)));
        }
        let mut survivors = 0;
        for Mutation { fault, file, fixed, broken } in MUTATIONS {
            let path = copy.join(CRATE).join("src").join(file);
            let source = fs::read_to_string(&path)?;
            fs::write(&path, source.replace(fixed, broken))?;
            let output = self.simulation(&copy, SIMULATIONS[usize::from(file.starts_with("recovery/"))]).output()?;
            fs::write(&path, source)?;
            let printed = String::from_utf8_lossy(&output.stdout);
            let violation = printed.lines().find(|line| line.starts_with("seed "));
            ensure!(
                output.status.success() || violation.is_some(),
                "{printed}{}",
                String::from_utf8_lossy(&output.stderr)
            );
            survivors += usize::from(violation.is_none());
            println!("{fault}\n    {}", violation.unwrap_or("NOT FOUND"));
        }
        ensure!(survivors == 0, "the simulation missed {survivors} of {} faults", MUTATIONS.len());
        Ok(())
    }

    fn simulation(&self, copy: &Path, name: &str) -> Command {
        let mut cargo = tree::cargo(&["test", "--quiet", "--test", name, "under_any_schedule"]);
        cargo.current_dir(copy).env("CARGO_TARGET_DIR", copy.join("target")).env("SIMULATION_SEEDS", &self.seeds);
        cargo
    }
}

/// Copies the crate into a workspace of its own, which builds in seconds and can be changed freely.
fn stage(copy: &Path) -> anyhow::Result<()> {
    for path in tree::paths()?.iter().filter(|path| path.starts_with(CRATE) || *path == "Cargo.lock") {
        fs::copy(tree::root().join(path), tree::with_folder(copy.join(path))?)
            .with_context(|| format!("cannot copy {path}"))?;
    }
    let mut manifest: toml::Table = fs::read_to_string(tree::root().join("Cargo.toml"))?.parse()?;
    manifest["workspace"]["members"] = vec![CRATE].into();
    manifest["profile"] = toml::toml! { dev = { opt-level = 2, debug = false } }.into();
    Ok(fs::write(copy.join("Cargo.toml"), manifest.to_string())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mutation_applies_in_one_place() {
        for Mutation { fault, file, fixed, .. } in MUTATIONS {
            let source = fs::read_to_string(tree::root().join(CRATE).join("src").join(file)).unwrap();
            assert_eq!(source.matches(fixed).count(), 1, "{fault}");
        }
    }
}
