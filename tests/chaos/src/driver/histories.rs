//! Reads each cluster node's message at every stream sequence. Nodes can agree on all counts and still hold different messages.

use anyhow::{Context, Result, bail, ensure};
use async_nats::jetstream;
use futures_util::{StreamExt, TryStreamExt, stream};
use sagamesh_testkit::NatsCluster;
use serde_json::{Value, json};

use super::broker::{STREAM, retry};

/// `JSNoMessageFoundErr` of nats-server.
const NO_MESSAGE: u64 = 10037;
/// The number of messages that are fetched concurrently.
const AT_ONCE: usize = 32;

/// The subject, headers, body and time of the message at each sequence, or null where there is none.
pub(crate) type History = Vec<Value>;

/// Reads the history of every node. Only the leader serves messages, from its own store, so each node is made leader in turn.
pub(crate) async fn of_each_node(cluster: &NatsCluster) -> Result<Vec<History>> {
    let mut histories = Vec::new();
    for (number, node) in cluster.nodes().iter().enumerate() {
        let jetstream = jetstream::new(node.admin().await?);
        let name = node.monitor("/varz").await?["server_name"].take();
        let leads = async || anyhow::Ok(cluster.stream_leader(STREAM).await?.context("there is no leader")? == number);
        let awaited = format!("{name} to lead, and to show what it holds");
        let history = retry(&awaited, async || {
            if !leads().await? {
                let successor = json!({ "placement": { "preferred": name } });
                let answer: Value = jetstream.request(format!("STREAM.LEADER.STEPDOWN.{STREAM}"), &successor).await?;
                bail!("another one leads, and has answered {answer}");
            }
            let history = of_the_leader(&jetstream).await?;
            ensure!(leads().await?, "another one has taken over");
            Ok(history)
        });
        histories.push(history.await?);
    }
    Ok(histories)
}

async fn of_the_leader(jetstream: &jetstream::Context) -> Result<History> {
    let last = jetstream.get_stream(STREAM).await?.cached_info().state.last_sequence;
    let message = async |sequence: u64| {
        let mut answer: Value =
            jetstream.request(format!("STREAM.MSG.GET.{STREAM}"), &json!({ "seq": sequence })).await?;
        let error = &answer["error"];
        ensure!(error.is_null() || error["err_code"] == NO_MESSAGE, "message {sequence}: {error}");
        Ok(answer["message"].take())
    };
    stream::iter(1..=last).map(message).buffered(AT_ONCE).try_collect().await
}
