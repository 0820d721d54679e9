//! Checks that the charts use variables and subcommands that the programs know. Variables are compared with the docs, which
//! other tests compare with the programs.

use std::collections::BTreeSet;

use charts::{Values, read};

use super::{cases, helm, rendered};

/// The variables that the PostgreSQL and NATS images read.
const THIRD_PARTY_VARIABLES: [&str; 4] = ["GOMEMLIMIT", "PGDATA", "POSTGRES_HOST_AUTH_METHOD", "POD_NAME"];

fn everything_set() -> Values {
    Values::of_a_service()
        .set("config.log=debug")
        .set("config.otlpEndpoint=http://collector:4318")
        .set("config.concurrency=8")
        .set("config.databaseConnectionsMax=10")
        .set("config.newerVersionWaitSeconds=60")
        .set("config.reconcileSeconds=60")
        .set("config.outboxSentRetentionDays=14")
        .set("config.inboxRetentionDays=28")
        .set("config.redriveHorizonDays=14")
        .set("config.idempotencyRetentionDays=7")
        .set("config.discardedRetentionDays=90")
        .set("database.migration.existingSecret=owner")
        .set("database.relay.existingSecret=direct")
        .set("nats.tls.caSecret=ca")
        .set("nats.tls.clientSecret=client")
        .set("database.tls.mode=verify-full")
        .set("database.tls.caSecret=ca")
        .set("database.tls.clientSecret=client")
        .set("relay.mode=deployment")
}

#[test]
fn every_variable_is_one_that_a_program_reads() {
    let documented = read("docs/configuration.md").unwrap();
    let all =
        rendered().cloned().chain([("everything".to_owned(), helm().template("service", &everything_set()).unwrap())]);
    for (title, rendering) in all {
        for workload in rendering.manifest.workloads() {
            for container in workload.containers() {
                for variable in container["env"].as_array().into_iter().flatten() {
                    let name = variable["name"].as_str().unwrap();
                    let known = documented.contains(&format!("`{name}`")) || THIRD_PARTY_VARIABLES.contains(&name);
                    assert!(known, "{title}: {workload:?} sets {name}, which docs/configuration.md does not list");
                }
            }
        }
    }
}

/// Catches a new service setting that no chart value sets.
#[test]
fn every_variable_of_a_service_can_be_set() {
    let documented = read("docs/configuration.md").unwrap();
    let (_, table) = documented.split_once("<!-- generated: basic -->").unwrap();
    let (table, _) = table.split_once("### The address of the database").unwrap();
    let names: BTreeSet<&str> = table.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next()).collect();
    assert!(names.len() > 15, "{names:?}");
    let text = helm().template("service", &everything_set()).unwrap().text;
    let missing: Vec<_> = names.iter().filter(|name| !text.contains(&format!("- name: {name}\n"))).collect();
    assert!(missing.is_empty(), "no value sets {missing:?}");
}

#[test]
fn every_argument_is_a_command_that_exists() {
    let of_services = read("crates/mesh/src/runtime/cli.rs").unwrap();
    let of_meshctl = read("crates/deploy/src/lib.rs").unwrap();
    for (title, rendering) in rendered() {
        for workload in rendering.manifest.workloads().filter(|workload| !workload.name().contains("-dev-")) {
            for container in workload.containers().into_iter().filter(|container| container["name"] != "nats") {
                let arguments: Vec<&str> =
                    container["args"].as_array().unwrap().iter().filter_map(|word| word.as_str()).collect();
                let variant = |word: &str| word[..1].to_uppercase() + &word[1..];
                match arguments.as_slice() {
                    ["observer"] => {
                        assert!(read("crates/meshctl/src/cli.rs").unwrap().contains("\n    Observer("), "{title}");
                    }
                    [command] => {
                        assert!(of_services.contains(&format!("\n    {},", variant(command))), "{title}: {command}");
                    }
                    ["pod", subcommand, ..] => {
                        let of_pods = read("crates/meshctl/src/commands/pod.rs").unwrap();
                        assert!(of_pods.contains(&format!("\n    {}", variant(subcommand))), "{title}: {subcommand}");
                    }
                    ["streams", "retain", ..] => assert!(of_meshctl.contains("\n    Retain,"), "{title}"),
                    ["streams", subcommand, "--dir" | "--project", ..] => {
                        assert!(
                            of_meshctl.contains(&format!("\n    {}(Folders),", variant(subcommand))),
                            "{title}: {subcommand}"
                        );
                        assert!(of_meshctl.contains("pub dir: Vec<PathBuf>"));
                    }
                    other => panic!("{title}: {workload:?} is started with {other:?}"),
                }
            }
        }
    }
}

fn with_longest_release(values: Values) -> Values {
    values.release(&"a".repeat(53))
}

/// Names and labels have length limits, and truncation must not make them collide.
#[test]
fn the_longest_release_has_valid_and_distinct_names() {
    for (chart, case, values) in cases() {
        let manifest = super::render_once(helm(), chart, &with_longest_release(values)).manifest;
        let mut seen = BTreeSet::new();
        for object in manifest.objects() {
            let limit = if ["CronJob", "Job", "StatefulSet"].contains(&object.kind()) { 52 } else { 63 };
            let limit = if object.kind() == "Secret" { 253 } else { limit };
            assert!(object.name().len() <= limit, "{chart}, {case}: {object:?}");
            assert!(seen.insert((object.kind(), object.name())), "{chart}, {case}: {object:?} is there twice");
            for (label, value) in object.at("/metadata/labels").as_object().unwrap() {
                assert!(value.as_str().unwrap().len() <= 63, "{chart}, {case}: {object:?}, {label}");
            }
        }
    }
}

/// Two releases in one namespace share no name.
#[test]
fn two_releases_share_no_object_name() {
    for (chart, case, values) in cases() {
        let names = |values: Values| -> BTreeSet<String> {
            let manifest = super::render_once(helm(), chart, &values).manifest;
            manifest.objects().map(|object| format!("{object:?}")).collect()
        };
        let one = names(super::usual(values.clone()));
        let other = names(with_longest_release(values));
        assert!(one.is_disjoint(&other), "{chart}, {case}: {:?}", one.intersection(&other));
    }
}
