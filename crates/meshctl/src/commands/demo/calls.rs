//! Ends the demo requests of `explore` when they reach an outside call that the project has not allowed.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use capture::protocol::CALL_NOT_ALLOWED;
use cli_base::outcome::Failure;
use client::broker::Broker;
use client::dead_letters;
use project::Project;
use project::permissions::OPERATOR;

use crate::commands::dev::mesh::DevMesh;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Awaits the `requests`. A refused call leaves its flow open, and they would wait for that until their time is up.
pub(super) async fn unless_refused<T>(
    project: &Project,
    mesh: &DevMesh,
    requests: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let broker = Broker::connect(&mesh.target(), OPERATOR).await?;
    let mut requests = pin!(requests);
    loop {
        let ended = tokio::time::timeout(LOOK_EVERY, &mut requests).await;
        let refused = refused(project, &broker).await;
        if !refused.is_empty() {
            return Err(Failure::usage(remedy(&refused)));
        }
        if let Ok(ended) = ended {
            return ended;
        }
    }
}

/// The calls that the services have refused, as `<service>/<subscriber>`.
async fn refused(project: &Project, broker: &Broker) -> BTreeSet<String> {
    let mut refused = BTreeSet::new();
    for service in project.service_names() {
        // A program with its own NATS client does not answer.
        let waiting = dead_letters::waiting(broker, service, Some("rejected")).await.unwrap_or_default();
        for letter in waiting.letters.iter().filter(|letter| letter.detail.contains(CALL_NOT_ALLOWED)) {
            refused.insert(format!("{service}/{}", letter.subscriber));
        }
    }
    refused
}

fn remedy(refused: &BTreeSet<String>) -> String {
    let names = Vec::from_iter(refused.iter().map(|call| format!("{call:?}"))).join(", ");
    format!(
        "the demo requests need the result of an outside call, which explore has not made: {names}. If the call goes to a mock \
         or a test account, allow it with `\"real_calls\": [{names}]` in explore.json. Or explore a capture, which holds the \
         result: `meshctl explore FILE`"
    )
}
