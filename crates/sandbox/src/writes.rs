//! Records the rows that each step of a replay writes, and compares them with those that a file expects.
//!
//! Triggers do the recording. So it works in every language, sees only what commits, and does not depend on the size of a table.
//! Captured rows are loaded without triggers, and so do not count as written.

mod changes;
mod compare;
mod recorder;

use std::collections::BTreeMap;
use std::time::Duration;

use capture::protocol::{Reply, Request};
use capture::writes::Writes;
use capture::{Flow, Options, Replayed, RunError, Sandbox, Services, StoredEvent};
use cli_base::clock;

use crate::servers::Servers;
pub use compare::{differences, learn_varying, not_compared};
use recorder::Recorder;

/// The most rows of one service in one flow that a file can expect.
pub const ROWS_MAX: usize = 1000;
/// The most bytes of the writes of one flow. They share one line of the file.
const BYTES_MAX: usize = capture::file::LINE_BYTES_MAX / 2;

/// The rows that each service has written in one flow, by the service's name.
pub type Written = BTreeMap<String, Writes>;

/// Records in the databases of one mesh.
pub struct Recorders(BTreeMap<String, Recorder>);

/// A sandbox whose steps are recorded.
struct Recording<'a, S> {
    sandbox: &'a mut S,
    recorders: &'a mut BTreeMap<String, Recorder>,
    written: Written,
}

impl Recorders {
    /// Begins to record for those of `services` that have a database and can be stepped.
    pub async fn start(servers: &Servers, services: &Services) -> anyhow::Result<Self> {
        let mut recorders = BTreeMap::new();
        for (name, _) in services.iter().filter(|(_, description)| description.is_some()) {
            if let Some(url) = servers.superuser_url(name) {
                recorders.insert(name.clone(), Recorder::start(&url).await?);
            }
        }
        Ok(Self(recorders))
    }

    /// Replays a flow as [`capture::run`] does, and also returns its writes.
    pub async fn run<S: Sandbox<Error = anyhow::Error>>(
        &mut self,
        sandbox: &mut S,
        flow: &Flow,
        options: &Options,
    ) -> Result<(Replayed, Written), RunError<anyhow::Error>> {
        let mut written = Written::new();
        for (service, recorder) in &mut self.0 {
            recorder.skip().await.map_err(|error| RunError::Sandbox(error.into()))?;
            written.insert(service.clone(), Writes { at: clock::now(), rows: Vec::new(), tables: BTreeMap::new() });
        }
        let mut recording = Recording { sandbox, recorders: &mut self.0, written };
        let replayed = capture::run(&mut recording, flow, options).await?;
        Ok((replayed, recording.written))
    }
}

/// Whether a file has room for the writes of a flow.
pub fn fit_a_file(written: &Written) -> bool {
    written.values().all(|writes| writes.rows.len() <= ROWS_MAX)
        && serde_json::to_vec(written).is_ok_and(|json| json.len() <= BYTES_MAX)
}

impl<S: Sandbox<Error = anyhow::Error>> Sandbox for Recording<'_, S> {
    type Error = anyhow::Error;

    fn services(&self) -> &Services {
        self.sandbox.services()
    }

    async fn ask(&mut self, service: &str, request: Request) -> anyhow::Result<Reply> {
        let step = match &request {
            Request::Deliver { event, subscriber, .. } => Some((event.occurrence(), subscriber.clone())),
            Request::Redo(event) => Some((event.occurrence(), event.emitter().to_owned())),
            Request::Describe | Request::Import(_) => None,
        };
        let reply = self.sandbox.ask(service, request).await?;
        if let (Some(recorder), Some(writes)) = (self.recorders.get_mut(service), self.written.get_mut(service)) {
            match step {
                Some((event, handler)) => recorder.take(event, &handler, writes).await?,
                None => recorder.skip().await?,
            }
        }
        Ok(reply)
    }

    async fn ask_and_kill(&mut self, service: &str, request: Request, after: Duration) -> anyhow::Result<()> {
        self.sandbox.ask_and_kill(service, request, after).await
    }

    async fn inject(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        self.sandbox.inject(event).await
    }

    async fn collect(&mut self, patient: bool) -> anyhow::Result<Vec<StoredEvent>> {
        self.sandbox.collect(patient).await
    }
}
