//! Today's `meshctl` reads what the `meshctl` of a release wrote: installed declarations, the observer's database, a
//! capture, and project files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use acceptance::shop::{Service, Shop, snapshot};
use anyhow::{Context, Result, ensure};
use async_nats::jetstream;
use project::Project;
use project::permissions::OPERATOR;
use sagamesh_testkit::{ChildProcess, Nats, NatsOptions, Postgres, PostgresOptions, Program, scratch, wait};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;
use uuid::Uuid;

use super::STORES;

pub(super) const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl-under-test");
const SHOP: &str = env!("CARGO_BIN_EXE_shop-under-test");
pub(super) const LIMIT: Duration = Duration::from_secs(120);

/// The archive with the files below. The installed declarations are in the NATS store of [`STORES`].
const TOOLS: &str = "tools.tar.gz";
const CAPTURE: &str = "capture.jsonl";
const SHOP_PROJECT: &str = "shop.toml";
const TEMPLATE_PROJECT: &str = "template.toml";
pub(super) const OBSERVER_DUMP: &str = "observer.sql";
/// The release's own output for its observer's database, and for its installed contracts.
pub(super) const FLOWS: &str = "flows.json";
const GRAPH: &str = "graph.json";

/// The observer's role and database, as in its manual. Its schema has this name too, which puts it on the role's `search_path`.
const OBSERVER: &str = "observer";

/// Collects what the `meshctl` of a release writes.
pub(super) struct Recorder {
    checkout: PathBuf,
    meshctl: PathBuf,
    files: TempDir,
}

impl Recorder {
    pub(super) fn new(checkout: &Path) -> Result<Self> {
        let meshctl = checkout.join("target/debug/meshctl");
        Ok(Self { checkout: checkout.to_owned(), meshctl, files: scratch::dir("tools")? })
    }

    /// Installs the declarations of the running shop, and captures the flows of finished orders.
    pub(super) async fn install_and_capture(&self, shop: &Shop, orders: &[Uuid]) -> Result<()> {
        let creds = shop.nats().creds_file(OPERATOR)?;
        let operator = || {
            let mut command = client(&self.meshctl, self.files.path(), shop.nats());
            command.env("MESH_NATS_CREDS", creds);
            command
        };
        let mut apply = operator();
        apply.args(["streams", "apply", "--owner", snapshot::OWNER, "--dir"]).arg(shop.servers().declarations());
        output(apply.arg("--contracts").arg(self.checkout.join("events"))).await?;
        fs::write(self.files.path().join(GRAPH), output(operator().args(["graph", "--json"])).await?)?;
        output(operator().args(["capture", "--output", CAPTURE]).args(orders.iter().map(Uuid::to_string))).await?;
        Ok(())
    }

    /// Has the observer read the NATS store that is saved in `folder`, adds the project files, and writes the archive.
    pub(super) async fn save(self, folder: &Path) -> Result<()> {
        let files = self.files.path();
        let (nats, postgres) = servers(&folder.join(STORES)).await?;
        record_observer(&self.meshctl, files, &nats, &postgres).await?;

        let template = scratch::dir("template")?;
        let mut init = Command::new(&self.meshctl);
        output(init.current_dir(template.path()).args(["init", "travel", "--mesh"]).arg(&self.checkout)).await?;
        fs::copy(template.path().join("travel/mesh.toml"), files.join(TEMPLATE_PROJECT))?;
        fs::copy(self.checkout.join("mesh.toml"), files.join(SHOP_PROJECT))?;

        let mut tar = snapshot::pack(&folder.join(TOOLS), files);
        tar.args([CAPTURE, SHOP_PROJECT, TEMPLATE_PROJECT, OBSERVER_DUMP, FLOWS, GRAPH]);
        output(&mut tar.into()).await.map(drop)
    }
}

/// Has a release's observer read the stream, and writes its flows and its database into `files`.
pub(super) async fn record_observer(meshctl: &Path, files: &Path, nats: &Nats, postgres: &Postgres) -> Result<()> {
    postgres.create_role_database(OBSERVER, OBSERVER).await?;
    fs::write(files.join(FLOWS), observed_flows(meshctl, files, nats, postgres).await?.to_string())?;
    Ok(fs::write(files.join(OBSERVER_DUMP), snapshot::dump(postgres, OBSERVER)?)?)
}

/// A temporary folder with the files of an archive.
pub(super) async fn unpack(archive: &Path) -> Result<TempDir> {
    let folder = scratch::dir("released")?;
    output(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(folder.path())).await?;
    Ok(folder)
}

/// Checks everything that [`Recorder`] wrote into the folder of a release.
pub(super) async fn check(release: &Path) -> Result<()> {
    let folder = unpack(&release.join(TOOLS)).await?;
    let files = folder.path();
    template_loads(files, release.ends_with("251450b")).context("the template's mesh.toml")?;
    let (nats, postgres) = servers(&release.join(STORES)).await?;
    declarations_are_read(files, &nats).await.context("the installed declarations")?;
    observer_keeps_its_flows(files, &nats, &postgres).await.context("the observer's database")?;
    capture_replays(files).await.context("the capture, with the shop's mesh.toml")
}

/// The first template had no hotels.
fn template_loads(files: &Path, is_first: bool) -> Result<()> {
    let folder = scratch::dir("template")?;
    fs::copy(files.join(TEMPLATE_PROJECT), folder.path().join("mesh.toml"))?;
    let project = Project::load(folder.path())?;
    let services: Vec<_> = project.services.iter().map(|service| (service.name.as_str(), service.port)).collect();
    let mut expected = vec![("flights", None), ("hotels", None), ("trips", Some(8081))];
    expected.retain(|(name, _)| !(is_first && *name == "hotels"));
    ensure!(project.name == "travel" && services == expected, "{project:?}");
    let requests = project.demo.requests.iter().map(|request| json!([request.service(), request.path, request.body]));
    let trip = |flight| json!(["trips", "/trips", { "traveller": "Ada", "flight": flight, "seats": 2 }]);
    ensure!(requests.eq([trip("XY100"), trip("XY200")]), "{project:?}");
    Ok(())
}

/// There is no project in `files`. The built-in shop cannot stand in unnoticed either: its streams have a `max_age` and the
/// installed ones have none, so `streams diff` would fail.
async fn declarations_are_read(files: &Path, nats: &Nats) -> Result<()> {
    ensure!(!files.ancestors().any(|folder| folder.join("mesh.toml").exists()), "{} is in a project", files.display());
    output(client(MESHCTL.as_ref(), files, nats).args(["streams", "diff"])).await?;
    let graph = output(client(MESHCTL.as_ref(), files, nats).args(["graph", "--json"])).await?;
    ensure_includes(&serde_json::from_str(&graph)?, &files.join(GRAPH))
}

pub(super) async fn observer_keeps_its_flows(files: &Path, nats: &Nats, postgres: &Postgres) -> Result<()> {
    postgres.create_role_database(OBSERVER, OBSERVER).await?;
    snapshot::load(postgres, OBSERVER, fs::read_to_string(files.join(OBSERVER_DUMP))?).await?;
    // The stream drops all but its last event, so an observer that rebuilt its database would lose the flows.
    let stream = jetstream::new(nats.admin().await?).get_stream("EVT").await?;
    let state = &stream.cached_info().state;
    for sequence in state.first_sequence..state.last_sequence {
        ensure!(stream.delete_message(sequence).await?, "event {sequence} was not deleted");
    }
    ensure_includes(&observed_flows(MESHCTL.as_ref(), files, nats, postgres).await?, &files.join(FLOWS))
}

/// Replays in a project with the release's `mesh.toml`, and today's contracts and services.
async fn capture_replays(files: &Path) -> Result<()> {
    let folder = scratch::dir("shop")?;
    for name in ["events", "nats"] {
        symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name), folder.path().join(name))?;
    }
    // Each service gets a program that is built already.
    let mut project = fs::read_to_string(files.join(SHOP_PROJECT))?;
    let migrated = Service::ALL.map(Service::name);
    for name in migrated.into_iter().chain(["notifications"]) {
        let table = format!("[services.{name}]\n");
        ensure!(project.contains(&table), "there is no {table}");
        let mut programs = format!("command = [{SHOP:?}, {name:?}]\n");
        if migrated.contains(&name) {
            programs += &format!("migrate = [{SHOP:?}, {name:?}, \"migrate\"]\n");
        }
        project = project.replace(&table, &format!("{table}{programs}"));
    }
    fs::write(folder.path().join("mesh.toml"), project)?;
    let report =
        output(Command::new(MESHCTL).current_dir(folder.path()).arg("replay").arg(files.join(CAPTURE))).await?;
    ensure!(report.contains(": the same;"), "{report}");
    Ok(())
}

/// NATS with the store in a release's archive, and PostgreSQL for the observer. No service runs.
pub(super) async fn servers(archive: &Path) -> Result<(Nats, Postgres)> {
    let postgres = Postgres::start(PostgresOptions::default().without_fsync());
    let (nats, postgres) = tokio::try_join!(Nats::start(NatsOptions::new()), postgres)?;
    snapshot::restore_store(&nats, archive).await?;
    Ok((nats, postgres))
}

/// Runs an observer until it has caught up. Returns its flows and their events, without what changes as time passes.
async fn observed_flows(meshctl: &Path, folder: &Path, nats: &Nats, postgres: &Postgres) -> Result<Value> {
    let program = Program::new(OBSERVER, meshctl)
        .args(["observer", "--listen", "127.0.0.1:0", "--retention", "3650d"])
        .clear_env()
        .current_dir(folder)
        .env("OBSERVER_DATABASE_URL", postgres.url_for(OBSERVER, OBSERVER))
        .env("MESH_NATS_URL", nats.url());
    let process = ChildProcess::spawn(program)?;
    let announced = || async {
        let log = process.log_tail(50);
        log.lines().find_map(|line| line.strip_prefix("the observer is at ")).map(str::to_owned).ok_or(log)
    };
    let url = wait::until("the observer's address", LIMIT, announced).await?;
    let http = reqwest::Client::builder().no_proxy().build()?;
    let get = async |path: &str| -> Result<Value> {
        Ok(http.get(format!("{url}/api/v1/{path}")).send().await?.error_for_status()?.json().await?)
    };

    let last = jetstream::new(nats.admin().await?).get_stream("EVT").await?.cached_info().state.last_sequence;
    let caught_up = || async {
        let status = get("status").await.map_err(|error| format!("{error:#}"))?;
        if status["state"] == "live" && status["sequence"] == last { Ok(status) } else { Err(status.to_string()) }
    };
    let status = wait::until("the observer at the end of the stream", LIMIT, caught_up).await?;
    ensure!(status["reset"].is_null(), "the database was rebuilt: {status}");

    let mut flows = Vec::new();
    for row in get("flows?limit=200").await?["flows"].as_array().context("a list of flows")? {
        let mut flow = json!({});
        let state = (row["open"] == false).then_some("state");
        for field in ["flow_id", "key", "kind", "open", "started_at", "last_event"].into_iter().chain(state) {
            flow[field] = row[field].clone();
        }
        let timeline = get(&format!("flows/{}", row["flow_id"].as_str().context("a flow id")?)).await?;
        let events = timeline["events"].as_array().context("a list of events")?.iter();
        flow["events"] = events.map(|event| json!([event["id"], event["event_type"], event["time"]])).collect();
        let listed = |field: &str| timeline[field].as_array().into_iter().flatten();
        flow["acts"] = listed("acts").map(|act| json!([act["who"], act["what"], act["reason"]])).collect();
        // The recordings count acts as events.
        flow["event_count"] =
            json!(timeline["flow"]["event_count"].as_u64().map(|it| it + listed("acts").count() as u64));
        flow["started_by"] = listed("started_by").map(|link| link["flow"]["key"].clone()).collect();
        flows.push(flow);
    }
    ensure!(!flows.is_empty(), "the observer has no flows");
    process.shutdown(LIMIT).await;
    Ok(flows.into())
}

/// Fails unless `now` has all that the release showed. Objects may have gained fields.
pub(super) fn ensure_includes(now: &Value, recorded: &Path) -> Result<()> {
    fn includes(now: &Value, before: &Value) -> bool {
        match (now, before) {
            (Value::Object(now), Value::Object(before)) => {
                before.iter().all(|(field, before)| now.get(field).is_some_and(|now| includes(now, before)))
            }
            (Value::Array(now), Value::Array(before)) => {
                now.len() == before.len() && now.iter().zip(before).all(|(now, before)| includes(now, before))
            }
            _ => now == before,
        }
    }
    let before: Value = serde_json::from_slice(&fs::read(recorded)?)?;
    ensure!(includes(now, &before), "{before}\nhas become\n{now}");
    Ok(())
}

/// A `meshctl` that knows only the address of NATS.
pub(super) fn client(meshctl: &Path, folder: &Path, nats: &Nats) -> Command {
    let mut command = Command::new(meshctl);
    command.current_dir(folder).env_clear().env("MESH_NATS_URL", nats.url());
    command
}

/// The standard output of a command that has to succeed.
pub(super) async fn output(command: &mut Command) -> Result<String> {
    let ended = command.kill_on_drop(true).output().await.with_context(|| format!("run {:?}", command.as_std()))?;
    let out = String::from_utf8(ended.stdout)?;
    let errors = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success(), "{:?} ended with {}:\n{out}{errors}", command.as_std(), ended.status);
    Ok(out)
}
