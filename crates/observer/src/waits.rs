//! Asks the services what flows wait for.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use async_nats::jetstream::stream::LastRawMessageErrorKind;
use flows::{FlowState, Heartbeat, LastDeliveries, Silence, Stalls, Survey, Timeline, Waits};
use protocol::explain::ExplainRequest;
use tokio::time::{Instant, sleep, timeout_at};
use uuid::Uuid;

use crate::client::STREAM;
use crate::clock;
use crate::state::{Model, Observer};

/// How often the checkpoint is read while the observer waits for it to reach the end of the stream.
const POLL: Duration = Duration::from_millis(50);

impl Observer {
    /// The waits of each of these flows, which were derived from the messages up to the stream sequence `read_to` at least.
    pub(crate) async fn waits(
        &self,
        timelines: &[Timeline],
        read_to: u64,
        model: &Model,
        timeout: Duration,
    ) -> sqlx::Result<Vec<Waits>> {
        let flows: Vec<Uuid> = timelines.iter().map(|timeline| timeline.flow_id).collect();
        let (links, finished) = self.store.links_for_survey(&flows).await?;
        let heartbeats = self.last_heartbeats();
        let mut survey = Survey::new(&model.kinds, &links, timelines, &heartbeats);
        survey.finished(finished);
        self.ask_all(&mut survey, timeout).await;
        let stalls = Stalls::of(&survey, clock::now());
        let moved = self.unconfirmed(&stalls.flows(), read_to, timeout).await?;
        let mut started = Vec::new();
        for flow in self.store.derived(&stalls.started(), &model.kinds, clock::now()).await? {
            started.push((flow.timeline.flow_id, LastDeliveries::of(&flow.timeline, &model.declarations.services)));
        }
        Ok(stalls.confirm(&moved, &started, &heartbeats))
    }

    async fn ask_all(&self, survey: &mut Survey<'_>, timeout: Duration) {
        let is_connected = self.is_connected();
        if is_connected {
            self.mesh.survey(survey, timeout).await;
        }
        for service in survey.requests().into_keys() {
            if !is_connected {
                survey.add(&service, &ExplainRequest::default(), Err(Silence::Unanswered("NATS is down".to_owned())));
            } else if self.heartbeats.is_down(&service) {
                // A frozen process stays connected, so its requests have only timed out.
                survey.add(&service, &ExplainRequest::default(), Err(Silence::NobodyListens));
            }
        }
    }

    fn last_heartbeats(&self) -> BTreeMap<String, Vec<Heartbeat>> {
        let mut heartbeats = BTreeMap::new();
        for (service, beats) in self.heartbeats.by_service() {
            heartbeats.insert(service, beats.into_iter().map(|beat| beat.heartbeat).collect());
        }
        heartbeats
    }

    /// Those of these flows that seem stalled, but have moved since `read_to` or may have.
    ///
    /// A handler's event may have left its outbox before the service answered, and not have reached the observer yet.
    async fn unconfirmed(&self, stalled: &[Uuid], read_to: u64, timeout: Duration) -> sqlx::Result<HashSet<Uuid>> {
        if stalled.is_empty() {
            return Ok(HashSet::new());
        }
        let mut doubtful = HashSet::new();
        if !self.reads_to_the_end(Instant::now() + timeout).await? {
            // A flow that was confirmed before stays stuck, so that a slow moment of the observer does not reset an alert.
            let records = self.store.flows(stalled).await?;
            let new = records.iter().filter(|it| it.state_by_evidence.as_deref() != Some(FlowState::Stuck.as_str()));
            doubtful.extend(new.map(|record| record.flow_id));
        }
        doubtful.extend(self.store.changed_after(stalled, read_to).await?);
        Ok(doubtful)
    }

    /// Waits until the read model has all that the stream holds now, and returns whether it does by the deadline.
    async fn reads_to_the_end(&self, deadline: Instant) -> sqlx::Result<bool> {
        let Ok(Some(end)) = timeout_at(deadline, self.end_of_stream()).await else { return Ok(false) };
        while self.store.checkpoint().await?.stream_sequence < end {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(POLL).await;
        }
        Ok(true)
    }

    /// The sequence of the stream's last message. The stream's own last sequence may name one that was erased.
    async fn end_of_stream(&self) -> Option<u64> {
        let stream = self.mesh.jetstream().get_stream_no_info(STREAM).await.ok()?;
        match stream.get_last_raw_message_by_subject("evt.>").await {
            Ok(message) => Some(message.sequence),
            Err(error) => (error.kind() == LastRawMessageErrorKind::NoMessageFound).then_some(0),
        }
    }
}
