//! Tests `meshctl secrets`, and the charts' pods that use its objects, against a real server.

mod certificates;
mod deployments;
mod read_only;

use std::fs;
use std::os::unix::fs::PermissionsExt;

use charts::{Manifest, Object, Values};
use client::broker::Broker;
use client::target::{NatsTls, Target};
use rig::travel::{OPERATOR, World};
use rig::{checkout, run};
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions};
use serde_json::{Value, json};

use crate::any_project::pods::{Desk, ended, logged};

const CREATE: &str = "create keys --project travel --namespace default";
const RELOADED: &str = "Reloaded server configuration";

/// The chart `mesh`, installed as in docs/install/project.md, on one small server.
struct Platform {
    desk: Desk,
    release: Manifest,
    server: ChildProcess,
    _reloader: ChildProcess,
    reloads: usize,
}

fn platform() -> Values {
    Values::new().file("helm/examples/values-platform.yaml").set("server.replicas=1,server.storage=1Gi").release("mesh")
}

/// The last hook of an upgrade, or the Job that is no hook.
fn job(release: &Manifest, is_hook: bool) -> &Object {
    let plain = release.of("Job").into_iter().find(|job| !job.is_hook());
    if is_hook { release.hook_jobs("pre-upgrade").pop() } else { plain }.unwrap()
}

fn admit_loyalty() -> String {
    format!("admit keys --project {} --namespace default", checkout("examples/loyalty").display())
}

impl Platform {
    async fn start() -> Self {
        let mut desk = Desk::new().await;
        desk.secrets(CREATE).await;
        let release = desk.install("mesh", &platform());
        let reloader = desk.start(release.the("StatefulSet", "nats"), "reloader");
        // Start the reloader first: if it found a running server, it would cause an extra reload.
        logged(&reloader, "watching", 1).await;
        let server = desk.start_server(release.the("StatefulSet", "nats")).await;
        Self { desk, release, server, _reloader: reloader, reloads: 0 }
    }

    async fn provision(&self) {
        self.desk.job(0, job(&self.release, false)).await;
    }

    /// Changes the users, and waits until the server has reloaded them.
    async fn change(&mut self, line: &str) {
        self.desk.secrets(line).await;
        self.desk.mount(self.release.the("StatefulSet", "nats"), "nats");
        // The reloader signals twice for each change.
        self.reloads += 2;
        logged(&self.server, RELOADED, self.reloads).await;
    }

    fn service(&mut self, name: &str, set: &str) -> Manifest {
        let file = self.desk.path(&format!("travel/helm/values/{name}.yaml"));
        self.desk.install("service", &Values::new().file(file.to_str().unwrap()).set(set).release(name))
    }

    async fn connect(&self, seed: &str, user: &str) -> anyhow::Result<Broker> {
        let tls = NatsTls { nats_ca: Some(self.desk.path("keys/ca.crt")), ..NatsTls::default() };
        let nats_url = self.desk.url.clone();
        let credentials = Some(self.desk.path(seed));
        Broker::connect(&Target { nats_url, credentials, tls, dev: None, origin: String::new() }, user).await
    }

    /// The checks of `doctor` that are not `ok`, without those that need running services or the monitoring port.
    async fn findings(&self, flags: &str) -> Vec<Value> {
        let line = format!("doctor --json {flags} {}", self.desk.as_user("keys/operator.nk"));
        let mut found: Value = serde_json::from_str(&run(self.desk.command(&line)).await.out).unwrap();
        let mut checks: Vec<Value> = serde_json::from_value(found["checks"].take()).unwrap();
        let expected = ["service_silent", "nobody_pulls", "sync_unknown"];
        checks.retain(|check| check["state"] != "ok" && !expected.iter().any(|finding| check["finding"] == *finding));
        checks.retain(|check| check["name"] != "space of EVT" || check["state"] != "skipped");
        checks
    }
}

#[tokio::test]
async fn each_release_installs_only_its_own_consumer_and_contracts() {
    let mut mesh = Platform::start().await;
    let [trips, flights, hotels] = ["trips", "flights", "hotels"].map(|name| mesh.service(name, "replicaCount=1"));
    let early = mesh.desk.start(job(&trips, true), "streams");
    let observer = mesh.desk.start(mesh.release.the("Deployment", "mesh-observer"), "wait");
    logged(&early, "waiting: there is no stream EVT yet", 1).await;
    logged(&observer, "waiting: the streams and consumers have not been applied", 1).await;
    mesh.provision().await;
    ended(0, &observer).await;
    for log in [
        ended(0, &early).await,
        mesh.desk.job(0, job(&flights, true)).await,
        mesh.desk.job(0, job(&hotels, true)).await,
    ] {
        assert!(log.contains(": create") && log.contains(": installed"), "{log}");
    }

    let operator = mesh.desk.as_user("keys/operator.nk");
    let checked = mesh.desk.expect(0, &format!("check {operator}")).await;
    assert!(checked.out.contains("3 services") && checked.err.is_empty(), "{checked:?}");
    let in_checkout = format!("--project {}", checkout("").display());
    let found = tokio::join!(mesh.findings(""), mesh.findings("--project travel"), mesh.findings(&in_checkout));
    assert_eq!([found.0, found.1, found.2].concat(), [Value::Null; 0]);

    // A changed catalogue replaces the stored one, although a deploy user may not purge.
    let changed = mesh.service("trips", "provisioning.contracts.personal.fields={traveller,passport}");
    let log = mesh.desk.job(0, job(&changed, true)).await;
    assert!(log.contains(": installed") && !log.contains("warning"), "{log}");

    // A rollback runs the hook of the earlier revision.
    let file = mesh.desk.path("travel/helm/values/trips.yaml");
    let added = r#""reactions":[{"subscriber":"added","on":"flights.flight_booked","majors":[1],"emits":[]},"#;
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(r#""reactions":["#, added)).unwrap();
    let upgrade = mesh.service("trips", "replicaCount=1");
    let log = mesh.desk.job(0, job(&upgrade, true)).await;
    assert!(log.contains("mesh.subscriber.added: null -> {") && log.contains(r#""since":1"#), "{log}");
    mesh.desk.apply(&trips);
    let log = mesh.desk.job(0, trips.hook_jobs("pre-rollback")[0]).await;
    assert!(!log.contains("mesh.subscriber.added") && log.contains("keeps the subscriber added"), "{log}");

    // The platform's job creates the stream of declarations last, so a service's job can find only the others.
    let operator = mesh.connect("keys/operator.nk", "operator").await.unwrap();
    operator.api("STREAM.DELETE.DECLARATIONS", &json!({})).await.unwrap();
    let between = mesh.desk.start(job(&hotels, true), "streams");
    logged(&between, "waiting: there is no stream DECLARATIONS yet", 1).await;
    mesh.provision().await;
    let log = ended(0, &between).await;
    assert!(log.contains(": installed"), "{log}");
}

#[tokio::test]
async fn a_refused_change_fails_its_job_at_once_with_the_reason() {
    let mut mesh = Platform::start().await;
    mesh.provision().await;
    mesh.desk.job(0, job(&mesh.release, true)).await;
    let trips = mesh.service("trips", "replicaCount=1");
    mesh.desk.job(0, job(&trips, true)).await;
    let moved = mesh.service("trips", "provisioning.consumer.deliver_policy=new");
    assert!(mesh.desk.job(1, job(&moved, true)).await.contains("would lose its position"));
    let unsafe_bucket = "provisioning.buckets.dead_trips.max_age=3600000000000";
    let upgrade = mesh.desk.install("mesh", &platform().set(unsafe_bucket));
    for is_hook in [true, false] {
        assert!(mesh.desk.job(1, job(&upgrade, is_hook)).await.contains("drops dead letters"));
    }

    let operator = mesh.connect("keys/operator.nk", "operator").await.unwrap();
    operator.api("STREAM.DELETE.OPS", &json!({})).await.unwrap();
    let found = mesh.findings("--project travel").await;
    assert_eq!(found[0]["remedy"], "run `helm upgrade --reset-then-reuse-values` for helm/default/mesh");
    // The upgrade may be what brings NATS back.
    mesh.server.kill9().await;
    let plan = format!("streams plan --project travel {}", mesh.desk.as_user("keys/operator.nk"));
    mesh.desk.expect(3, &plan).await;
    assert!(mesh.desk.expect(0, &format!("{plan} --if-reachable")).await.err.contains("nothing was compared"));
}

#[tokio::test]
async fn a_deploy_user_declares_its_own_service_only() {
    let mesh = Platform::start().await;
    mesh.provision().await;
    let deploying = mesh.connect("keys/trips-deploy.nk", "trips-deploy").await.unwrap();
    for subject in [
        "$JS.API.CONSUMER.CREATE.EVT.flights",
        "$JS.API.CONSUMER.DELETE.EVT.trips",
        "$JS.API.STREAM.UPDATE.EVT",
        "$JS.API.STREAM.PURGE.DECLARATIONS",
        "$JS.API.STREAM.CREATE.KV_inbox_flights",
        "mesh.ctl._declarations.helm/default/mesh.record",
        "mesh.ctl.trips.dead.discard",
        "mesh.ctl.trips.act.apply",
        "evt.trips.trip_requested.v1.0",
    ] {
        assert!(deploying.request(subject, Vec::new()).await.unwrap_err().is_refused(), "{subject}");
    }
    let service = mesh.connect("keys/trips.nk", "trips").await.unwrap();
    assert!(service.request("$JS.API.CONSUMER.CREATE.EVT.trips", Vec::new()).await.unwrap_err().is_refused());
    assert!(service.client.server_info().tls_required);
}

#[tokio::test]
async fn an_admitted_team_keeps_its_user_while_another_key_is_rotated() {
    let mut mesh = Platform::start().await;
    mesh.provision().await;
    mesh.change(&admit_loyalty()).await;
    let values = Values::new().file("examples/loyalty/helm/values/loyalty.yaml").release("loyalty");
    let loyalty = mesh.desk.install("service", &values);
    assert!(mesh.desk.job(0, job(&loyalty, true)).await.contains("consumer loyalty: create"));
    let diff = format!("streams diff --project {}", checkout("examples/loyalty").display());
    mesh.desk.expect(0, &format!("{diff} {}", mesh.desk.as_user("keys/operator.nk"))).await;

    fs::copy(mesh.desk.path("keys/trips.nk"), mesh.desk.path("first.nk")).unwrap();
    let first = fs::read(mesh.desk.path("first.nk")).unwrap();
    mesh.change("rotate keys trips add").await;
    assert_eq!(mesh.desk.value("trips-nats", "nats.creds"), first, "no pod gets a key before the servers");
    mesh.connect("keys/trips.next.nk", "trips").await.unwrap();
    mesh.change("rotate keys trips switch").await;
    assert_ne!(mesh.desk.value("trips-nats", "nats.creds"), first);
    mesh.connect("first.nk", "trips").await.unwrap();
    mesh.change("rotate keys trips finish").await;
    mesh.connect("first.nk", "trips").await.unwrap_err();
    mesh.connect("keys/trips.nk", "trips").await.unwrap();
    mesh.connect("keys/loyalty.nk", "loyalty").await.unwrap();

    fs::copy(mesh.desk.path("keys/loyalty-deploy.nk"), mesh.desk.path("revoked.nk")).unwrap();
    mesh.change("revoke keys loyalty").await;
    mesh.connect("revoked.nk", "loyalty-deploy").await.unwrap_err();
}

#[tokio::test]
async fn a_new_team_needs_the_operator_once_and_no_secret_but_its_databases() {
    let mut desk = Desk::new().await;
    desk.secrets(CREATE).await;
    desk.expect(0, "init bank --service bank --language python --no-sync").await;
    fs::create_dir_all(desk.path("bank/contracts/catalogue")).unwrap();
    let idle = json!({ "service": "bank", "facts": [], "reactions": [] });
    fs::write(desk.path("bank/contracts/catalogue/bank.json"), idle.to_string()).unwrap();
    desk.secrets("admit keys --project bank --namespace bank").await;
    let config: Value = serde_json::from_slice(desk.value("mesh-users", "users.conf")).unwrap();
    let allowed = config["accounts"]["bank"]["users"][0]["permissions"]["publish"]["allow"].as_array().unwrap();
    for subject in ["evt.bank.>", "$JS.API.CONSUMER.MSG.NEXT.EVT.bank"] {
        assert!(allowed.contains(&json!(subject)), "{subject}: {allowed:?}");
    }
    assert!(desk.value("bank-signing", "secret").starts_with(b"whsec_"));
    assert_ne!(desk.value("observer-tokens", "viewers"), desk.value("observer-tokens", "operators"));
}

#[tokio::test]
async fn every_command_can_be_repeated_and_the_folder_is_private() {
    let mut desk = Desk::new().await;
    let create = format!("{CREATE} --token tokens/viewers --from-env mail/HOME");
    for line in
        [&create, &admit_loyalty(), "rotate keys trips add", "rotate keys trips switch", "rotate keys trips finish"]
    {
        assert!(desk.secrets(line).await == desk.secrets(line).await, "{line}");
    }
    assert!(desk.secrets(&create).await == desk.secrets("print keys").await);
    assert_eq!(desk.value("tokens", "viewers").len(), 64);
    assert_eq!(desk.path("").to_str().unwrap().trim_end_matches('/').as_bytes(), desk.value("mail", "HOME"));
    for name in ["keys", "keys/operator.nk", "keys/server.key", "keys/routes.key", "keys/values/tokens/viewers"] {
        assert_eq!(fs::metadata(desk.path(name)).unwrap().permissions().mode() & 0o077, 0, "{name}");
    }
}

#[tokio::test]
async fn a_change_that_would_lock_a_user_out_is_refused_without_output() {
    let mut desk = Desk::new().await;
    desk.secrets(CREATE).await;
    desk.secrets("rotate keys flights add").await;
    let refused = async |line: &str, why: &str| {
        let ran = desk.expect(2, &format!("secrets {line}")).await;
        assert!(ran.out.is_empty() && ran.err.contains(why), "{line}: {ran:?}");
    };
    refused("print kyes", "there is no kyes/mesh.json").await;
    refused("create keys --project travel --namespace other", "is for the project travel in the namespace default")
        .await;
    refused("admit keys --project travel --namespace rival", "the user flights belongs to the project travel").await;
    refused("rotate keys trips switch", "the next step for the key of trips is `add`").await;
    refused("rotate keys flights finish", "the next step for the key of flights is `switch`").await;
    refused("rotate keys trisp add", "has no user `trisp`").await;
    refused("revoke keys operator", "needs its operator").await;
    refused(&format!("{CREATE} --from-env mail/UNSET"), "set the variable UNSET").await;
    refused(&format!("{CREATE} --token ../a"), "is not a valid Kubernetes name").await;
    fs::rename(desk.path("keys/trips.nk"), desk.path("keys/billing.nk")).unwrap();
    refused(CREATE, "the user trips has no key").await;
    fs::copy(desk.path("keys/billing.nk"), desk.path("keys/trips.nk")).unwrap();
    refused("print keys", "has a key for billing, which is not a user").await;
    fs::remove_file(desk.path("keys/server.key")).unwrap();
    refused(CREATE, "needs all of ca.crt, server.crt, server.key").await;
}

#[tokio::test]
async fn services_reach_jetstream_from_their_own_accounts_after_a_reload() {
    let mut mesh = Platform::start().await;
    mesh.provision().await;
    let trips = mesh.connect("keys/trips.nk", "trips").await.unwrap();
    mesh.change(&admit_loyalty()).await;
    let config: Value = serde_json::from_slice(mesh.desk.value("mesh-users", "users.conf")).unwrap();
    for (name, service) in [("trips", trips), ("loyalty", mesh.connect("keys/loyalty.nk", "loyalty").await.unwrap())] {
        assert_eq!(config["accounts"][name]["users"].as_array().unwrap().len(), 1);
        // Several, because an error from the service's own account would race with the answer.
        for _ in 0..20 {
            service.api("STREAM.INFO.EVT", &json!({})).await.unwrap();
        }
    }
}

#[tokio::test]
async fn the_folder_of_an_earlier_release_keeps_one_account_until_it_is_told() {
    let mut desk = Desk::new().await;
    desk.secrets(CREATE).await;
    let file = desk.path("keys/mesh.json");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(r#""accounts": "separate","#, "")).unwrap();
    for (line, section) in [(CREATE, "authorization"), ("accounts keys separate", "accounts"), (CREATE, "accounts")] {
        desk.secrets(line).await;
        let config: Value = serde_json::from_slice(desk.value("mesh-users", "users.conf")).unwrap();
        assert_eq!(Vec::from_iter(config.as_object().unwrap().keys()), [section], "{line}");
        let account = if section == "accounts" { "MESH" } else { "$G" };
        assert_eq!(desk.value("trips-nats", "account"), account.as_bytes());
    }
}

#[tokio::test]
async fn a_team_does_not_choose_its_permissions() {
    let mut desk = Desk::new().await;
    let shop = checkout("");
    desk.secrets(&format!("create keys --project {} --namespace shop --nats-namespace nats", shop.display())).await;
    let file = desk.path("travel/nats/users.json");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("evt.trips.>", "evt.>")).unwrap();
    let items = desk.secrets("admit keys --project travel --namespace travel").await;
    let users = String::from_utf8(desk.value("mesh-users", "users.conf").to_vec()).unwrap();
    assert!(users.contains("evt.trips.>") && users.contains("evt.orders.>") && !users.contains("evt.>"), "{users}");
    let in_namespace = |namespace: &str| -> Vec<&Value> {
        items
            .iter()
            .map(|item| &item["metadata"])
            .filter(|it| it["namespace"] == namespace)
            .map(|it| &it["name"])
            .collect()
    };
    assert_eq!(
        in_namespace("travel"),
        [
            "flights-nats",
            "hotels-nats",
            "trips-nats",
            "travel-read-only-nats",
            "flights-deploy-nats",
            "hotels-deploy-nats",
            "trips-deploy-nats"
        ]
    );
    // The names that the values for the official NATS chart refer to.
    assert_eq!(in_namespace("nats"), ["mesh-users", "nats-tls", "nats-routes"]);
    assert_eq!(desk.value("trips-nats", "url"), b"tls://nats.nats.svc:4222");
}

#[tokio::test]
async fn doctor_fails_an_open_server_unless_it_is_the_dev_stack() {
    let mut desk = Desk::new().await;
    desk.install("mesh", &Values::new().set("global.devStack.enabled=true"));
    let config = String::from_utf8(desk.value("shop-dev-nats", "nats.conf").to_vec()).unwrap();
    let of_trial = config.lines().find_map(|line| line.strip_prefix("server_name: ")).unwrap();
    let state = async |name: &str| {
        let nats = Nats::start(NatsOptions::new().setting("server_name", json!(name))).await.unwrap();
        desk.expect(0, &format!("streams apply --project travel --nats-url {}", nats.url())).await;
        let found = desk.expect(1, &format!("doctor --json --nats-url {}", nats.url())).await;
        let found: Value = serde_json::from_str(&found.out).unwrap();
        found["checks"].as_array().unwrap().iter().find(|check| check["name"] == "permissions").unwrap()["state"]
            .clone()
    };
    assert_eq!(tokio::join!(state(of_trial), state("nats-0")), (json!("skipped"), json!("failed")));
}

#[tokio::test]
async fn a_capture_goes_to_standard_output_for_kubectl_exec() {
    let world = World::new(&OPERATOR).await;
    world.expect(0, "travel", "streams apply").await;
    world.publish("BK-1", &["trips.trip_requested"], json!({ "traveller": "Ada Lovelace" })).await;
    let ran = world.expect(0, "elsewhere", "capture BK-1 --output -").await;
    assert!(ran.out.lines().all(|line| serde_json::from_str::<Value>(line).is_ok()), "{}", ran.out);
    assert!(ran.out.contains("trip_requested") && !ran.out.contains("Lovelace"), "{}", ran.out);
    assert!(ran.err.contains("-: 1 flow, 1 event") && fs::read_dir(world.path("elsewhere")).unwrap().count() == 0);
}
