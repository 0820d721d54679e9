//! Replays a capture file as a test of one service.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use capture::protocol::{Reply, Request};
use capture::{FlowReport, Options, Sandbox, Services, StoredEvent};
use envelope::RawMessage;

use super::TestBed;

impl TestBed {
    /// Replays every flow of a capture or a plain event log against the service, as `meshctl replay FILE --service NAME`
    /// does, without a broker. The events of the other services come from the file.
    ///
    /// ```no_run
    /// # async fn test(bed: sagamesh::testing::TestBed) -> anyhow::Result<()> {
    /// bed.replay("tests/flows/out_of_stock.jsonl").await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The report of the first flow that differs, or why the file cannot be used.
    pub async fn replay(&self, file: impl AsRef<Path>) -> anyhow::Result<()> {
        let file = file.as_ref();
        let opened = std::fs::File::open(file).with_context(|| format!("{} cannot be read", file.display()))?;
        let capture =
            capture::file::read_from(envelope::text::reader(opened)).with_context(|| file.display().to_string())?;
        let services = Services::from([(self.mesh.context().name.to_owned(), Some(self.replayer.description()))]);
        let mut sandbox = OneService { bed: self, services, injected: Vec::new(), read: Vec::new(), stored: 0 };
        // Events that the test published earlier are not part of the replay.
        sandbox.collect(false).await?;
        for flow in &capture.flows {
            let replayed = capture::run(&mut sandbox, flow, &Options::default()).await;
            let replayed = replayed.map_err(|error| anyhow::anyhow!("{}: {error}", file.display()))?;
            let report = FlowReport::new(flow, capture.header.as_ref(), &replayed, &sandbox.services);
            anyhow::ensure!(report.same, "{}: {report}", file.display());
        }
        Ok(())
    }
}

/// A sandbox whose stream is the service's outbox.
struct OneService<'a> {
    bed: &'a TestBed,
    services: Services,
    injected: Vec<RawMessage>,
    /// The rows of the outbox that were collected.
    read: Vec<i64>,
    stored: u64,
}

impl Sandbox for OneService<'_> {
    type Error = anyhow::Error;

    fn services(&self) -> &Services {
        &self.services
    }

    async fn ask(&mut self, _: &str, request: Request) -> anyhow::Result<Reply> {
        Ok(self.bed.replayer.step(request).await)
    }

    async fn ask_and_kill(&mut self, _: &str, _: Request, _: Duration) -> anyhow::Result<()> {
        anyhow::bail!("a service inside a test cannot be killed")
    }

    async fn inject(&mut self, event: &StoredEvent) -> anyhow::Result<()> {
        self.injected.push(event.raw().clone());
        Ok(())
    }

    async fn collect(&mut self, _: bool) -> anyhow::Result<Vec<StoredEvent>> {
        let mut messages = std::mem::take(&mut self.injected);
        for (seq, message) in self.bed.outbox(None, &self.read).await? {
            self.read.push(seq);
            messages.push(message);
        }
        let now = self.bed.stored_at;
        let stored = |message| {
            self.stored += 1;
            Ok(StoredEvent::new(message, self.stored, now)?)
        };
        messages.into_iter().map(stored).collect()
    }
}
