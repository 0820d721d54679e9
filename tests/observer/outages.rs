//! Readers of the stream resume where they were when NATS servers are replaced.

use std::process::Stdio;

use rig::observer::{database, observe};
use rig::{PATIENCE, checkout};
use sagamesh_testkit::{Direction, NatsCluster, NatsOptions, Proxy, StoreCopy, wait};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use crate::MESHCTL;
use crate::fixtures::{Bare, Event, each, meshctl};

/// A running `flows tail --all`.
struct Tail {
    _process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Tail {
    fn start(mut meshctl: Command) -> Self {
        let command = meshctl.args(["flows", "tail", "--all", "--json"]).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();
        Self { lines: BufReader::new(process.stdout.take().unwrap()).lines(), _process: process }
    }

    async fn next_key(&mut self) -> String {
        let line = timeout(PATIENCE, self.lines.next_line()).await.unwrap().unwrap();
        assert!(line.is_some(), "`flows tail` has ended");
        serde_json::from_str::<Value>(&line.unwrap()).unwrap()["key"].as_str().unwrap().to_owned()
    }
}

#[tokio::test]
async fn followers_get_each_event_once_while_every_server_of_a_cluster_is_replaced() {
    let (cluster, database) = tokio::join!(NatsCluster::start(3, NatsOptions::new()), database());
    let cluster = cluster.unwrap();
    cluster.apply(checkout("nats")).await.unwrap();
    let mut command = Command::new(MESHCTL);
    command.env_clear().env("MESH_NATS_URL", cluster.url());
    let mut tail = Tail::start(command);
    let (_process, api) = observe(&cluster.url(), None, &database, &[]).await;
    let mut last = 0;
    for (round, replaced) in [None, Some(0), Some(1), Some(2)].into_iter().enumerate() {
        if let Some(node) = replaced {
            cluster.node(node).restart().await.unwrap();
            cluster.ready().await.unwrap();
        }
        let event = Event::created(&format!("order-{round}"), 0);
        let stream = async_nats::jetstream::new(cluster.node(0).admin().await.unwrap());
        let stored = wait::until("a leader of the stream", PATIENCE, || async {
            // With an id, the server stores the event once however often it is sent.
            let (subject, mut headers) = event.message();
            headers.insert("Nats-Msg-Id", event.metadata.id.to_string());
            let sent = stream.publish_with_headers(subject, headers, "{}".into()).await.unwrap();
            sent.await.map_err(|error| error.to_string())
        });
        last = stored.await.unwrap().sequence;
        assert_eq!(tail.next_key().await, event.metadata.key);
    }
    api.has_read(last).await;
    assert_eq!(each(&api.flows("").await, "key"), ["order-3", "order-2", "order-1", "order-0"]);
}

#[tokio::test]
async fn a_follower_gets_the_events_that_reuse_the_sequences_of_a_restored_stream() {
    let mesh = Bare::start().await;
    mesh.publish([Event::created("kept", 0)]).await;
    let backup = StoreCopy::take(&mesh.nats).await.unwrap();
    let mut tail = Tail::start(mesh.command(&mesh.nats.url(), &[]));
    mesh.publish([Event::created("lost", 0), Event::created("lost-too", 0)]).await;
    for key in ["kept", "lost", "lost-too"] {
        assert_eq!(tail.next_key().await, key);
    }
    backup.put_back(&mesh.nats).await.unwrap();
    mesh.nats.restart().await.unwrap();
    let keys = ["new-1", "new-2", "new-3"];
    mesh.publish(keys.map(|key| Event::created(key, 0))).await;
    for key in keys {
        assert_eq!(tail.next_key().await, key);
    }
}

#[tokio::test]
async fn scans_resume_when_the_server_is_killed_in_the_middle_of_them() {
    const NOTES: usize = 600;
    let mesh = Bare::start().await;
    let notes = (0..NOTES).map(|_| Event::new("long", "orders.noted", 0));
    mesh.publish(notes.chain(Event::completed("long", 0))).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("flow.jsonl");
    let mut proxies = Vec::new();
    for _ in 0..3 {
        let proxy = Proxy::start(mesh.nats.address()).await.unwrap();
        proxy.throttle(Direction::ToClient, 50_000);
        proxies.push(proxy);
    }
    let run = async |proxy: &Proxy, arguments: &[&str], codes: &[i32]| {
        meshctl(&mut mesh.command(&proxy.through(&mesh.nats.url()), arguments), codes).await
    };
    let outage = async {
        // The declarations are under 100 kB, and the events over 400 kB.
        let begun = wait::until("scans in flight", PATIENCE, || async {
            let passed: Vec<u64> = proxies.iter().map(|proxy| proxy.passed_bytes(Direction::ToClient)).collect();
            if passed.iter().all(|bytes| *bytes > 120_000) { Ok(()) } else { Err(format!("{passed:?}")) }
        });
        begun.await.unwrap();
        mesh.nats.kill9().await;
        proxies.iter().for_each(Proxy::reset);
        mesh.nats.restart().await.unwrap();
        for proxy in &proxies {
            proxy.heal().await.unwrap();
        }
    };
    let capture = ["capture", "long", "-o", file.to_str().unwrap()];
    let (shown, listed, _, ()) = tokio::join!(
        run(&proxies[0], &["flows", "show", "long"], &[0]),
        run(&proxies[1], &["flows", "list"], &[0]),
        // No service answers, so the capture has gaps besides its events.
        run(&proxies[2], &capture, &[0, 1, 3]),
        outage
    );
    let events = shown["facts"].as_array().unwrap();
    assert_eq!((events.len(), shown["state"].as_str()), (NOTES + 4, Some("completed")));
    assert!(events.iter().all(|event| event["duplicates"].as_array().unwrap().is_empty()));
    assert_eq!(each(listed["flows"].as_array().unwrap(), "state"), ["completed"]);
    let captured = std::fs::read_to_string(&file).unwrap();
    assert!(each(events, "id").iter().all(|id| captured.contains(id)));
}
