//! Tests the deployments of two teams through the Jobs of the chart `service`, each with the team's own key.

use std::fs;

use charts::{Manifest, Object, Values};
use serde_json::{Value, json};

use super::{Platform, job};
use crate::any_project::pods::{ended, logged};

const PLACED: [&str; 2] = ["store.placed.v1", "store.placed.v2"];
/// Text that Go's templates, YAML or Kubernetes might change, and an integer that a float would round.
const AWKWARD: &str = "{{ .Values }} $(HOME) <é> \u{85}\u{2028}\u{1f600}";
const LARGE: u64 = 9_007_199_254_740_993;

/// Each team has a project with one service of the same name, whose contracts are written by hand.
impl Platform {
    fn write(&self, path: &str, text: &str) {
        let path = self.desk.path(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    /// Writes the schema of an event of `store`, with a key and twelve more fields.
    fn schema(&self, event_type: &str) {
        let (event, major) = event_type.rsplit_once(".v").unwrap();
        let mut fields = json!({ "id": { "description": "The order.", "type": "string", "format": "uuid" } });
        for number in 0..12 {
            fields[format!("euros_of_instalment_{number}")] =
                json!({ "description": "An amount to pay.", "type": "integer", "minimum": 0, "maximum": 1_000_000 });
        }
        let schema = json!({
            "$id": format!("urn:mesh:schema:{event}:{major}:1"), "description": AWKWARD, "maxProperties": LARGE,
            "type": "object", "properties": fields, "required": ["id"],
            "x-event": { "type": event_type, "publisher": "store", "key": "id", "outcome": ["entry", "end"] },
        });
        self.write(&format!("store/contracts/schemas/{event}/v{major}/r1.schema.json"), &format!("{schema:#}"));
    }

    async fn sync(&self, team: &str, subscribers: &str) {
        let service = format!("[services.{team}]\ncommand = ['none']\nsubscribers = 'subscribers.toml'\n");
        self.write(&format!("{team}/mesh.toml"), &format!("[project]\nname = '{team}'\n{service}"));
        self.write(&format!("{team}/subscribers.toml"), subscribers);
        self.desk.expect(0, &format!("sync --project {team}")).await;
    }

    async fn publish(&self, events: &[&str]) {
        events.iter().for_each(|event| self.schema(event));
        self.sync("store", &format!("[publishers]\nplace = {events:?}\n")).await;
    }

    /// Starts a mesh that has admitted `store`, which publishes these events.
    async fn with_store(events: &[&str]) -> Self {
        let mut mesh = Self::start().await;
        mesh.provision().await;
        mesh.publish(events).await;
        mesh.change("admit keys --project store --namespace default").await;
        mesh
    }

    fn revision(&mut self, team: &str, set: &str) -> Manifest {
        let file = self.desk.path(&format!("{team}/helm/values/{team}.yaml"));
        self.desk.install("service", &Values::new().file(file.to_str().unwrap()).set(set).release(team))
    }

    /// Runs the hook of an event that applies, or the first one if `code` is a failure. Returns its log.
    async fn hook(&mut self, code: i32, revision: &Manifest, event: &str) -> String {
        self.desk.apply(revision);
        let hooks = revision.hook_jobs(event);
        self.desk.job(code, if code == 0 { hooks.last() } else { hooks.first() }.unwrap()).await
    }

    async fn as_operator(&self, code: i32, line: &str) -> String {
        self.desk.expect(code, &format!("{line} {}", self.desk.as_user("keys/operator.nk"))).await.out
    }
}

#[tokio::test]
async fn dropping_a_version_that_another_team_reads_is_refused_unless_it_is_overridden_or_ran_before() {
    let mut mesh = Platform::with_store(&PLACED).await;
    let both = mesh.revision("store", "");
    mesh.hook(0, &both, "pre-install").await;
    let need = json!({ "type": "object", "required": ["id"], "properties": { "id": { "type": "string" } } });
    mesh.write("bank/contracts/needs/bank/store.placed.v1.schema.json", &need.to_string());
    mesh.sync("bank", "[subscribers.charge]\nevent = 'store.placed.v1'\nurl = '/charge'\n").await;
    mesh.change("admit keys --project bank --namespace default").await;
    let bank = mesh.revision("bank", "");
    mesh.hook(0, &bank, "pre-install").await;
    mesh.as_operator(0, "check --only contracts --project store").await;

    mesh.publish(&PLACED[1..]).await;
    let with_migration = mesh.revision("store", "migrations.mode=hook");
    let refusal = mesh.hook(1, &with_migration, "pre-upgrade").await;
    assert!(["bank", "charge", PLACED[0]].iter().all(|name| refusal.contains(name)), "{refusal}");
    let dropped = mesh.revision("store", "provisioning.override=0123456789ab");
    mesh.hook(1, &dropped, "pre-upgrade").await;
    // Helm keeps the refused upgrade as a revision.
    mesh.hook(1, &dropped, "pre-rollback").await;

    let hash = refusal.rsplit(|it: char| !it.is_ascii_hexdigit()).find(|word| word.len() == 12).unwrap();
    let overridden = mesh.revision("store", &format!("provisioning.override={hash}"));
    mesh.hook(0, &overridden, "pre-upgrade").await;
    mesh.desk.job(0, job(&overridden, false)).await;
    mesh.hook(0, &both, "pre-rollback").await;
    // Argo CD and Flux roll back by an upgrade.
    mesh.desk.apply(&dropped);
    mesh.desk.job(0, dropped.the("Job", "store-check")).await;
    mesh.hook(0, &dropped, "pre-upgrade").await;
    let findings = json!(mesh.findings("").await).to_string();
    assert!(findings.contains("charge") && findings.contains(PLACED[0]), "{findings}");

    // The runbooks restore a lost consumer by an upgrade of its service.
    let operator = mesh.connect("keys/operator.nk", "operator").await.unwrap();
    operator.api("CONSUMER.DELETE.EVT.bank", &json!({})).await.unwrap();
    assert!(mesh.hook(0, &bank, "pre-upgrade").await.contains("consumer bank: create"));
}

#[tokio::test]
async fn a_rollback_passes_while_nats_hangs_and_the_mesh_learns_of_it_afterwards() {
    let mut mesh = Platform::with_store(&PLACED[..1]).await;
    let first = mesh.revision("store", "");
    mesh.hook(0, &first, "pre-install").await;
    mesh.publish(&[PLACED[0], "store.shipped.v1"]).await;
    let second = mesh.revision("store", "");
    mesh.hook(0, &second, "pre-upgrade").await;
    assert!(mesh.as_operator(0, "contracts docs").await.contains("shipped"));

    mesh.server.stop();
    mesh.desk.apply(&first);
    let plain = mesh.desk.start(job(&first, false), "streams");
    assert!(mesh.hook(0, &first, "pre-rollback").await.contains("nothing was compared"));
    logged(&plain, "waiting: ", 1).await;
    mesh.server.cont();
    ended(0, &plain).await;
    assert!(!mesh.as_operator(0, "contracts docs").await.contains("shipped"));
}

#[tokio::test]
async fn the_values_of_an_earlier_release_install_unchecked() {
    let mut mesh = Platform::with_store(&PLACED).await;
    let file = "store/helm/values/store.yaml";
    let values = fs::read_to_string(mesh.desk.path(file)).unwrap();
    mesh.write(file, values.split_once("  bundle: |").unwrap().0);
    let earlier = mesh.revision("store", "");
    let log = mesh.hook(0, &earlier, "pre-install").await;
    assert!(log.contains(": installed") && log.contains("unchecked"), "{log}");
}

#[tokio::test]
async fn two_hundred_event_types_install_unchanged_and_sync_refuses_what_would_not_fit() {
    let events = Vec::from_iter((0..200).map(|number| format!("store.order{number}_placed.v1")));
    let mut mesh = Platform::with_store(&Vec::from_iter(events.iter().map(String::as_str))).await;
    let revision = mesh.revision("store", "");
    for object in revision.objects() {
        // The limit of a ConfigMap, and that of one variable, which is also below that of annotations.
        let limit = if object.kind() == "ConfigMap" { 1 << 20 } else { 128 << 10 };
        assert!(object.0.to_string().len() < limit, "{object:?}");
    }
    mesh.hook(0, &revision, "pre-install").await;
    assert!(mesh.as_operator(0, "contracts docs").await.contains("order199_placed"));
    let bundle: Value = serde_json::from_slice(mesh.desk.value("store-provisioning", "bundle.json")).unwrap();
    let schema = "schemas/store.order199_placed/v1/r1.schema.json";
    assert_eq!(bundle[schema], fs::read_to_string(mesh.desk.path("store/contracts").join(schema)).unwrap());

    let pods = revision.the("Deployment", "store");
    let file = Object::variable(pods.container("serve"), "MESH_SUBSCRIBERS")["value"].as_str().unwrap();
    let file = mesh.desk.mount(pods, "serve").join(&file[1..]);
    assert_eq!(sidecar::subscribers::Subscribers::read(&file, "store").unwrap().schemas.len(), 200);

    let sample = format!(r#"{{{}"id": "0197b7a0-0000-7000-8000-000000000001"}}"#, " ".repeat(30_000));
    for number in 0..15 {
        mesh.write(&format!("store/contracts/schemas/store.order{number}_placed/v1/samples/long.json"), &sample);
    }
    let refusal = mesh.desk.expect(1, "sync --project store").await.err;
    assert!(refusal.contains("the contracts of store take") && refusal.contains("900 kB"), "{refusal}");
}
