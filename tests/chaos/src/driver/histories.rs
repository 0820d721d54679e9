//! What each node of a cluster holds at each place of the stream. Nodes may agree in every number and not in that.

use anyhow::{Context, Result, bail, ensure};
use async_nats::jetstream;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};
use testkit::NatsCluster;

use super::broker::{STREAM, answered};

/// `JSNoMessageFoundErr` of nats-server.
const NO_MESSAGE: u64 = 10037;
/// Messages that are asked for at the same time.
const AT_ONCE: usize = 32;

/// Subject, headers, body and time of each place from the first on; null where there is no message.
pub(crate) type History = Vec<Value>;

/// The history of every node. Only the leader answers for a message, and it answers from its own store: so each leads in turn.
pub(crate) async fn of_each_node(cluster: &NatsCluster) -> Result<Vec<History>> {
    let mut histories = Vec::new();
    for (number, node) in cluster.nodes().iter().enumerate() {
        let jetstream = jetstream::new(node.admin().await?);
        let name = node.monitor("/varz").await?["server_name"].take();
        let leads = async || anyhow::Ok(cluster.stream_leader(STREAM).await?.context("nobody leads")? == number);
        let awaited = format!("{name} to lead, and to show what it holds");
        let history = answered(&awaited, async || {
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
    let message = async |place: u64| {
        let mut answer: Value = jetstream.request(format!("STREAM.MSG.GET.{STREAM}"), &json!({ "seq": place })).await?;
        let error = &answer["error"];
        ensure!(error.is_null() || error["err_code"] == NO_MESSAGE, "message {place}: {error}");
        Ok(answer["message"].take())
    };
    stream::iter(1..=last).map(message).buffered(AT_ONCE).try_collect().await
}
