//! Runs the charts' pods as local processes, with the arguments, variables and files that Helm renders and the objects that
//! `meshctl secrets` prints. `cargo xtask cluster` runs the same on Kubernetes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use charts::{Helm, Manifest, Object, Values};
use rig::{PATIENCE, Ran, checkout};
use sagamesh_testkit::install::{self, HelmMajor};
use sagamesh_testkit::{ChildProcess, Program, wait};
use serde_json::Value;
use tempfile::TempDir;
use tokio::process::Command;

const MESHCTL: &str = env!("CARGO_BIN_EXE_meshctl");

/// A folder with the project of `meshctl init`, and the ConfigMaps and Secrets that have been applied.
pub(crate) struct Desk {
    home: TempDir,
    helm: Helm,
    /// Files by key, for each object's name.
    objects: BTreeMap<String, BTreeMap<String, Vec<u8>>>,
    /// The NATS URL to use instead of the one in the Secrets.
    pub(crate) url: String,
}

impl Desk {
    pub(crate) async fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let helm = Helm::find(HelmMajor::Four).await.unwrap();
        let desk = Self { home, helm, objects: BTreeMap::new(), url: "tls://127.0.0.1:1".to_owned() };
        desk.expect(0, &format!("init travel --mesh {}", checkout("").display())).await;
        desk
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(MESHCTL);
        command.args(line.split_whitespace()).current_dir(self.home.path()).env_clear().env("HOME", self.home.path());
        command
    }

    pub(crate) async fn expect(&self, code: i32, line: &str) -> Ran {
        rig::expect(code, self.command(line)).await
    }

    /// The flags to connect with this seed file.
    pub(crate) fn as_user(&self, seed: &str) -> String {
        format!("--nats-url {} --nats-ca keys/ca.crt --nats-creds {seed}", self.url)
    }

    /// Simulates `meshctl secrets … | kubectl apply`.
    pub(crate) async fn secrets(&mut self, line: &str) -> Vec<Value> {
        let list: Value = serde_json::from_str(&self.expect(0, &format!("secrets {line}")).await.out).unwrap();
        let items = list["items"].as_array().unwrap().clone();
        items.iter().for_each(|item| self.store(item));
        items
    }

    fn store(&mut self, object: &Value) {
        let bytes = |text: &Value| match object["kind"] == "Secret" {
            true => STANDARD.decode(text.as_str().unwrap()).unwrap(),
            false => text.as_str().unwrap().into(),
        };
        if let Some(data) = object["data"].as_object() {
            let files = data.iter().map(|(key, text)| (key.clone(), bytes(text))).collect();
            self.objects.insert(object["metadata"]["name"].as_str().unwrap().to_owned(), files);
        }
    }

    pub(crate) fn value(&self, object: &str, key: &str) -> &[u8] {
        &self.objects[object][key]
    }

    /// Renders a release in the namespace `default`, and applies its ConfigMaps.
    pub(crate) fn install(&mut self, chart: &str, values: &Values) -> Manifest {
        let values = if chart == "service" { values.clone().set("image.tag=0.1.0") } else { values.clone() };
        let manifest = self.helm.template(chart, &values).unwrap().manifest;
        self.apply(&manifest);
        manifest
    }

    /// Applies the ConfigMaps of a revision.
    pub(crate) fn apply(&mut self, revision: &Manifest) {
        revision.of("ConfigMap").iter().for_each(|map| self.store(&map.0));
    }

    /// Writes a container's volumes below a folder, as kubelet does whenever an object changes. Returns that folder.
    pub(crate) fn mount(&self, workload: &Object, container: &str) -> PathBuf {
        let root = self.path(workload.name());
        for mount in workload.container(container)["volumeMounts"].as_array().unwrap() {
            let folder = root.join(&mount["mountPath"].as_str().unwrap()[1..]);
            fs::create_dir_all(&folder).unwrap();
            let mut volumes = workload.pod()["volumes"].as_array().unwrap().iter();
            let Some(volume) = volumes.find(|volume| volume["name"] == mount["name"]) else { continue };
            let sources = volume["projected"]["sources"].as_array().map_or(vec![volume], |all| all.iter().collect());
            for (path, bytes) in sources.into_iter().flat_map(|source| self.files(workload, source)) {
                let file = folder.join(path);
                let partial = root.join("partial");
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(&partial, bytes).unwrap();
                fs::rename(partial, file).unwrap();
            }
        }
        root
    }

    fn files(&self, workload: &Object, source: &Value) -> Vec<(String, Vec<u8>)> {
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        if let Some(items) = source["downwardAPI"]["items"].as_array() {
            let annotations = workload.at("/spec/template/metadata/annotations");
            let named =
                |item: &Value| text(&annotations[text(&item["fieldRef"]["fieldPath"]).split('\'').nth(1).unwrap()]);
            return items.iter().map(|item| (text(&item["path"]), named(item).into())).collect();
        }
        let Some(source) = source.get("secret").or(source.get("configMap")) else { return Vec::new() };
        let all = &self.objects[&text(source.get("secretName").unwrap_or(&source["name"]))];
        match source["items"].as_array() {
            Some(items) => items.iter().map(|item| (text(&item["path"]), all[&text(&item["key"])].clone())).collect(),
            None => all.clone().into_iter().collect(),
        }
    }

    /// Starts a container of `meshctl`.
    pub(crate) fn start(&self, workload: &Object, name: &str) -> ChildProcess {
        let root = self.mount(workload, name);
        let container = workload.container(name);
        let mut program = Program::new(name, MESHCTL).clear_env();
        for argument in container["args"].as_array().unwrap() {
            program = program.arg(below(&root, argument.as_str().unwrap()));
        }
        for variable in container["env"].as_array().into_iter().flatten() {
            let value = variable["value"].as_str().map_or_else(
                || {
                    let key = &variable["valueFrom"]["secretKeyRef"];
                    let stored = self.value(key["name"].as_str().unwrap(), key["key"].as_str().unwrap());
                    assert_eq!(stored, b"tls://nats.default.svc:4222");
                    self.url.clone()
                },
                |value| below(&root, value),
            );
            program = program.env(variable["name"].as_str().unwrap(), value);
        }
        ChildProcess::spawn(program).unwrap()
    }

    /// Runs a Job, asserts its exit code, and returns its log.
    pub(crate) async fn job(&self, code: i32, job: &Object) -> String {
        ended(code, &self.start(job, "streams")).await
    }

    /// Starts the chart's server with its own configuration, on free ports of the loopback.
    pub(crate) async fn start_server(&mut self, servers: &Object) -> ChildProcess {
        let root = self.mount(servers, "nats");
        let config = String::from_utf8(self.value("nats-config", "nats.conf").to_vec()).unwrap();
        let config = config.replace(": /", &format!(": {}/", root.display()));
        let file = root.join("etc/nats/local.conf");
        fs::write(&file, config.replace("port: 4222", "listen: \"127.0.0.1:-1\"").replace("http: 8222", "")).unwrap();
        let program = Program::new("nats", install::nats_server().await.unwrap().path).arg("--config").arg(file);
        let server = ChildProcess::spawn(program.env("POD_NAME", "nats-0")).unwrap();
        let log = logged(&server, "Server is ready", 1).await;
        let port = log.split("client connections on 127.0.0.1:").nth(1).unwrap().split_whitespace().next().unwrap();
        self.url = format!("tls://localhost:{port}");
        server
    }
}

/// Maps a container's absolute path to a path below `root`.
fn below(root: &Path, text: &str) -> String {
    if text.starts_with('/') { format!("{}{text}", root.display()) } else { text.to_owned() }
}

/// Waits for a process to exit, asserts its exit code, and returns its log.
pub(crate) async fn ended(code: i32, process: &ChildProcess) -> String {
    let status = process.wait_exit(PATIENCE).await;
    let log = process.log_tail(200);
    assert_eq!(status.ok().and_then(|status| status.code()), Some(code), "{log}");
    log
}

/// Waits until the log contains `text` at least `times` times.
pub(crate) async fn logged(process: &ChildProcess, text: &str, times: usize) -> String {
    let found = || async {
        let log = process.log_tail(1_000);
        if log.matches(text).count() >= times { Ok(log) } else { Err(log) }
    };
    wait::until(text, PATIENCE, found).await.unwrap()
}
