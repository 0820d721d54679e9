//! Plants secrets and a name in the requests, events, errors and refused rows of a service in each language, and searches every
//! place that they could reach.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use reqwest::Method;
use rig::observer::{self, Api, TOKENS};
use rig::{Dev, PATIENCE, Project, execute, http, until};
use sagamesh_testkit::wait;
use serde_json::json;
use sqlx::AssertSqlSafe;
use tokio::net::TcpListener;

const SERVICES: [&str; 3] = ["python", "typescript", "rust"];
const SEED: u64 = 7;

const MANIFEST: &str = r#"
[project]
name = "leaks"

[services.python]
directory = "python"
command = ["python3", "tests/probe/leaky.py"]
describe = ["python3", "tests/probe/leaky.py", "describe"]
subscribers = "subscribers.toml"

[services.typescript]
directory = "typescript"
command = ["node", "tests/probe/leaky.ts"]
describe = ["node", "tests/probe/leaky.ts", "describe"]
subscribers = "subscribers.toml"

[services.rust]
bin = "leaky-service"
"#;

/// The text of each place, by the place's name.
type Places = BTreeMap<String, String>;

/// The values are letters only, so that no rule knows one by its looks, and no encoding changes it.
struct Planted {
    name: String,
    password: String,
    key_in_url: String,
    key_in_variable: String,
}

impl Planted {
    fn new() -> Self {
        let mut random = fastrand::Rng::with_seed(SEED);
        let mut word = || String::from_iter(std::iter::repeat_with(|| random.lowercase()).take(14));
        Self { name: word(), password: word(), key_in_url: word(), key_in_variable: word() }
    }

    fn secrets(&self) -> [&str; 3] {
        [&self.password, &self.key_in_url, &self.key_in_variable]
    }
}

#[tokio::test]
async fn a_secret_is_nowhere_and_a_personal_value_only_where_erase_reaches_it() {
    let planted = Planted::new();
    let (collector, spans) = collect_spans().await;
    let project = project(&planted).await.env("MESH_OTLP_ENDPOINT", collector);
    project.expect(0, "sync --no-build").await;
    let dev = Dev::start(&project, "dev --no-build").await;
    futures_util::future::join_all(SERVICES.map(|service| fail_everywhere(&dev, service, &planted))).await;

    let erasable = stores(&dev).await;
    let mut lasting = Places::from([("traces".to_owned(), traces(&spans).await)]);
    lasting.extend(metrics(&dev).await);
    lasting.extend(pages_of_a_viewer(&dev).await);
    dev.expect(0, "capture --since 1h --output flows.jsonl").await;
    lasting.insert("the capture".to_owned(), dev.read("flows.jsonl"));
    dev.expect(0, &format!("erase --value {} --force --yes", planted.name)).await;
    lasting.extend(logs(&dev));

    let mut leaks = [find(&planted.name, &lasting), find(&planted.name, &stores(&dev).await)].concat();
    for secret in planted.secrets() {
        leaks.extend(find(secret, &erasable));
        leaks.extend(find(secret, &lasting));
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));

    // The search has looked in the right places, and the errors still say what has failed.
    assert!(erasable["the stream"].contains(&planted.name) && erasable["rust: mesh.call"].contains(&planted.name));
    assert!(erasable["the stream"].contains("the last has failed with ConnectionError"));
    assert!(lasting["the capture"].contains("503 for http://sms.invalid/[redacted]"));
    for service in SERVICES {
        let logs = lasting.iter().filter(|(place, _)| place.starts_with(&format!("the log {service}")));
        let log = String::from_iter(logs.map(|(_, text)| text.as_str()));
        for text in [
            "guest_seats_check",
            "no seat for [masked] with [masked]",
            "as [redacted] to [masked]",
            "no mailbox for [masked]",
        ] {
            assert!(log.contains(text), "{service} has not logged {text:?}:\n{log}");
        }
    }
}

async fn project(planted: &Planted) -> Project {
    let requirements = ["libraries/python/requirements-dev.txt".to_owned()];
    let mut project = Project::with_packages("libraries/typescript", &requirements).await;
    project.copy_from("libraries").await;
    project.write("mesh.toml", MANIFEST);
    let library = project.root.join("python/src");
    let (_, path) = project.variables.iter_mut().find(|(name, _)| *name == "PYTHONPATH").unwrap();
    *path = std::env::join_paths(std::env::split_paths(path).chain([library])).unwrap();
    project
        .env("SMS_URL", format!("http://sms.invalid/send?appid={}", planted.key_in_url))
        .env("SMS_KEY", &planted.key_in_variable)
        .env("MESH_LOG", "info,sagamesh=debug")
        .env("OTEL_BSP_SCHEDULE_DELAY", "100")
}

/// Makes a request, a subscriber, a call and a saga's step fail, and then their redrive.
async fn fail_everywhere(dev: &Dev, service: &str, planted: &Planted) {
    let database = dev.database(service).await;
    execute(&database, "create table guest (name text, password text, seats integer check (seats < 5))").await;
    let guest = json!({ "name": planted.name, "password": planted.password });
    let refused = http::client().post(dev.url(service, &format!("/refusals/{}", planted.name))).json(&guest);
    assert_eq!(refused.send().await.unwrap().status(), 500, "{service}");
    dev.post(service, "/guests", guest).await;
    until(&database, "select count(*) from mesh.dead_letter where state = 'dead'", 2).await;
    dev.run(&format!("dead redrive --service {service} --yes")).await;
    until(&database, "select count(*) from mesh.operation_item where ended_at is not null", 2).await;
}

/// The first line with `value` of each place.
fn find(value: &str, places: &Places) -> Vec<String> {
    // PostgreSQL prints bytes in hex.
    let hex = String::from_iter(value.bytes().map(|byte| format!("{byte:02x}")));
    let found = places.iter().filter_map(|(place, text)| {
        let line = text.lines().find(|line| line.contains(value) || line.contains(&hex))?;
        Some(format!("{place} has {value}: {line:.600}"))
    });
    found.collect()
}

/// The streams, and each table of the schema `mesh`.
async fn stores(dev: &Dev) -> Places {
    let nats = dev.record().nats;
    let operator = async_nats::ConnectOptions::with_credentials_file(&nats.operator_creds).await.unwrap();
    let client = operator.connect(nats.url).await.unwrap();
    let mut messages = Vec::new();
    for name in ["EVT", "OPS"] {
        let stream = async_nats::jetstream::new(client.clone()).get_stream(name).await.unwrap();
        for sequence in 1..=stream.cached_info().state.last_sequence {
            // An erased message leaves a gap.
            if let Ok(message) = stream.get_raw_message(sequence).await {
                messages.push(format!("{:?} {}", message.headers, String::from_utf8_lossy(&message.payload)));
            }
        }
    }
    let mut places = Places::from([("the stream".to_owned(), messages.join("\n"))]);
    for service in SERVICES {
        let database = dev.database(service).await;
        let tables = "select oid::regclass::text from pg_class
                      where relnamespace = 'mesh'::regnamespace and relkind in ('r', 'p') and not relispartition";
        for table in sqlx::query_scalar::<_, String>(tables).fetch_all(&database).await.unwrap() {
            let rows = sqlx::query_scalar::<_, String>(AssertSqlSafe(format!("select t::text from {table} as t")));
            places.insert(format!("{service}: {table}"), rows.fetch_all(&database).await.unwrap().join("\n"));
        }
    }
    places
}

/// The logs of the programs, the sidecars and the observer. That of PostgreSQL has each refused row.
fn logs(dev: &Dev) -> Places {
    let files = fs::read_dir(dev.state.join("logs")).unwrap().map(|entry| entry.unwrap());
    let named = files.map(|file| (file.file_name().into_string().unwrap(), file.path()));
    let ours = named.filter(|(name, _)| !name.starts_with("postgres"));
    ours.map(|(name, path)| (format!("the log {name}"), fs::read_to_string(path).unwrap())).collect()
}

/// Serves as a collector of traces. Returns its address, and all that it receives.
async fn collect_spans() -> (String, Arc<Mutex<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let spans = Arc::new(Mutex::new(String::new()));
    let received = Arc::clone(&spans);
    let collect = move |body: Bytes| {
        received.lock().unwrap().push_str(&String::from_utf8_lossy(&body));
        std::future::ready(())
    };
    tokio::spawn(axum::serve(listener, axum::Router::new().fallback(collect)).into_future());
    (url, spans)
}

async fn traces(spans: &Mutex<String>) -> String {
    let exported = wait::until("the spans of the last failures", PATIENCE, || async {
        let spans = spans.lock().unwrap().clone();
        if spans.matches("no mailbox for").count() >= SERVICES.len() { Ok(spans) } else { Err(spans) }
    });
    exported.await.unwrap()
}

async fn metrics(dev: &Dev) -> Places {
    let mut places = Places::new();
    for service in SERVICES {
        let runtime = dev.processes(service).pop().unwrap();
        let response = http::client().get(runtime.http_url + "/metrics").send().await.unwrap();
        places.insert(format!("the metrics of {service}"), response.error_for_status().unwrap().text().await.unwrap());
    }
    places
}

/// Every page that a viewer reaches by links, and the same path of the API.
async fn pages_of_a_viewer(dev: &Dev) -> Places {
    let database = observer::database().await;
    let nats = dev.record().nats.url;
    let creds = dev.observer().nats_creds;
    let (_process, operator) = observer::observe(&nats, Some(&creds), &database, &TOKENS).await;
    let viewer = operator.viewer();
    viewer.until("flows", |page| page["flows"].as_array().is_some_and(|flows| flows.len() >= SERVICES.len())).await;
    viewer.until_text("/dead", &SERVICES).await;
    let mut pages = Places::new();
    let mut unread = BTreeSet::from(["/".to_owned()]);
    while let Some(path) = unread.pop_first() {
        let api = format!("/api/v1{path}");
        let (page, json) = tokio::join!(read(&viewer, &path), read(&viewer, &api));
        let links = page.split("href=\"").skip(1).filter_map(|rest| rest.split(['"', '#', '?']).next());
        let links = links.filter(|link| link.starts_with('/') && !link.starts_with("/assets") && *link != path);
        unread.extend(links.filter(|link| !pages.contains_key(*link)).map(str::to_owned));
        pages.insert(path, page + &json);
    }
    assert!(pages.values().any(|page| page.contains("no mailbox for [masked]")), "{:?}", pages.keys());
    pages
}

async fn read(api: &Api, path: &str) -> String {
    api.request(Method::GET, path).send().await.unwrap().text().await.unwrap().replace("&#x2f;", "/")
}
