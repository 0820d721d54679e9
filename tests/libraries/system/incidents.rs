//! Incidents that are caused on a running mesh and captured after further traffic. Each replays as the same on the unchanged
//! program, and differs with its fix.

mod dumps;
mod giving_up;
mod providers;
mod released;
mod restores;
mod rows;
mod sound;
mod tables;

use rig::execute;
use serde_json::Value;

use crate::suite::language::Language;
use crate::suite::probe::{Probe, Replica};
use crate::suite::{PG, PSYCOPG};

/// A running service `probe`, whose program is one file in a library's `tests/probe`.
struct Incident {
    replica: Replica,
    probe: Probe,
    /// The program's path in the project.
    source: String,
}

impl Incident {
    /// Starts the program `file`, which finds `schema` in `tests/probe/incidents.sql`.
    async fn start(language: Language, file: &str, schema: &str) -> Self {
        Self::start_with(language, file, schema, &[]).await
    }

    /// Edits the program first.
    async fn start_with(language: Language, file: &str, schema: &str, edits: &[(&str, &str)]) -> Self {
        let file = format!("tests/probe/{file}");
        let (adapter, command): (_, &[&str]) = match language {
            Language::Python => (PSYCOPG, &["python3", &file]),
            Language::TypeScript => (PG, &["node", &file]),
        };
        let (project, folder) = language.library().await;
        project.write("library/tests/probe/incidents.sql", schema);
        edits.iter().for_each(|(from, to)| project.replace(&format!("library/{file}"), from, to));
        let mut probe = Probe::prepare((project, folder), adapter, command, &[]).await;
        let digest = probe.project.expect(0, "digest probe").await.out;
        probe.set_variable("SAGAMESH_DIGEST", digest.trim());
        Self { replica: probe.start().await, probe, source: format!("library/{file}") }
    }

    async fn post(&self, path: &str, body: Value) {
        let answer = self.replica.try_post(path, &[], body).await.unwrap();
        assert!(answer.status < 300, "{path}: {answer:?}");
    }

    /// Lets `answers.py` call the SQL function `name` for product 1, and waits for its answer.
    async fn ask(&self, name: &str) {
        self.post(&format!("/questions/{name}/1"), Value::Null).await;
        self.until_published(name, "asked answered").await;
    }

    async fn execute(&self, sql: &str) {
        execute(&self.probe.pool, sql).await;
    }

    /// Waits until the stream has exactly these events about a key.
    async fn until_published(&self, key: &str, names: &str) {
        let published = format!(
            "select string_agg(split_part(event_type, '.', 2), ' ' order by key_version)
             from mesh.outbox_sent where partition_key = '{key}'"
        );
        self.probe.until(&published, names).await;
    }

    async fn capture(&self, keys: &str) {
        self.probe.until("select count(*) from mesh.outbox", 0).await;
        self.probe.project.expect(0, &format!("capture {keys} --output flow.jsonl")).await;
    }

    /// Replays the capture, which has to end with `code`. Returns the report.
    async fn replay(&self, code: i32) -> String {
        self.probe.project.expect(code, "replay flow.jsonl").await.out
    }

    /// Edits the program. Returns the report of the replay, in which every flow has to differ.
    async fn replay_with(&self, edits: &[(&str, &str)]) -> String {
        for (from, to) in edits {
            self.probe.project.replace(&self.source, from, to);
        }
        self.probe.project.expect(0, "sync").await;
        let report = self.replay(1).await;
        assert!(!report.contains(": the same\n") && !report.contains("cannot tell"), "{report}");
        report
    }
}

/// Checks that the part of a report about the flow of `key` has each of `texts`.
fn assert_reports(report: &str, key: &str, texts: &[&str]) {
    let (_, from) = report.split_once(&format!("flow {:.23}", envelope::ids::flow(key).to_string())).unwrap();
    let part = from.split("\nflow").next().unwrap();
    for text in texts {
        assert!(part.contains(text), "{key} lacks {text:?}:\n{report}");
    }
}
