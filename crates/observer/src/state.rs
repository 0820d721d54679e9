//! The state that the background tasks and the request handlers share.

use std::collections::HashSet;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_nats::connection::State;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use envelope::Timestamp;
use flows::{Kinds, is_dead_letter};
use protocol::dead::{Filter, LIMIT_MAX, ListRequest, StateFilter, Summary};
use sagamesh_contracts::Roles;
use sha2::{Digest, Sha256};
use tokio::sync::{Semaphore, broadcast};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::client::{Declarations, MeshClient};
use crate::clock;
use crate::heartbeats::Heartbeats;
use crate::metrics::Metrics;
use crate::previews::Previews;
use crate::remembered::RememberedActs;
use crate::store::{Changes, Store};
use crate::view::{Freshness, Status};

/// How many notifications a slow listener may lag behind. Beyond that, it assumes that any flow may have changed.
const CHANGES_BUFFERED: usize = 64;
/// Limits concurrent captures, since each reads the stream and is held in memory.
const CAPTURES_AT_ONCE: usize = 2;
/// The most pages of dead letters in one state that are read from a service at a time.
const DEAD_PAGES_MAX: usize = 10;

/// Raised when a build derives other rows from the same events, so that the flows that an older one stored are corrected.
const DERIVATION: u32 = 5;

/// A running observer. The JSON API and the pages call the same methods of it.
#[derive(Debug, Clone)]
pub struct Observer(Arc<Shared>);

/// The state behind an [`Observer`].
#[derive(Debug)]
pub struct Shared {
    pub(crate) mesh: Arc<dyn MeshClient>,
    pub(crate) store: Store,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) metrics: Metrics,
    pub(crate) previews: Previews,
    pub(crate) remembered: RememberedActs,
    pub(crate) changes: broadcast::Sender<Changed>,
    pub(crate) captures: Semaphore,
    pub(crate) shutdown: CancellationToken,
    started_at: Timestamp,
    model: Mutex<Arc<Model>>,
    status: Mutex<Status>,
}

/// Which flows have changed.
#[derive(Debug, Clone)]
pub(crate) enum Changed {
    Flows(Arc<HashSet<Uuid>>),
    Any,
}

/// The declarations, ready for use.
#[derive(Debug)]
pub(crate) struct Model {
    pub(crate) declarations: Declarations,
    pub(crate) kinds: Kinds,
    /// Changes when the same events may give a flow another state.
    pub(crate) digest: String,
}

impl Model {
    fn new(declarations: Declarations, roles: &Roles) -> Self {
        let Declarations { services, flows, personal_fields, .. } = &declarations;
        let kinds = Kinds::new(services, flows, personal_fields.clone()).with_roles(roles);
        // The kinds that are derived from the catalogue depend on its subscribers too.
        let inputs = serde_json::json!([DERIVATION, flows, services, roles]);
        Self { kinds, digest: STANDARD.encode(Sha256::digest(inputs.to_string())), declarations }
    }
}

impl Deref for Observer {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Observer {
    pub(crate) fn new(
        mesh: Arc<dyn MeshClient>,
        store: Store,
        declarations: Declarations,
        roles: &Roles,
    ) -> anyhow::Result<Self> {
        let status =
            Status { state: Freshness::CatchingUp, sequence: 0, behind: 0, read_at: None, error: None, reset: None };
        Ok(Self(Arc::new(Shared {
            mesh,
            store,
            heartbeats: Heartbeats::new(),
            metrics: Metrics::new()?,
            previews: Previews::default(),
            remembered: RememberedActs::default(),
            changes: broadcast::Sender::new(CHANGES_BUFFERED),
            captures: Semaphore::new(CAPTURES_AT_ONCE),
            shutdown: CancellationToken::new(),
            started_at: clock::now(),
            model: Mutex::new(Arc::new(Model::new(declarations, roles))),
            status: Mutex::new(status),
        })))
    }

    /// How current the read model is.
    pub fn status(&self) -> Status {
        let status = self.status.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if self.is_connected() { status } else { Status { state: Freshness::NatsDown, ..status } }
    }

    pub(crate) fn update_status(&self, update: impl FnOnce(&mut Status)) {
        update(&mut self.status.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.mesh.nats().connection_state() == State::Connected
    }

    pub(crate) fn model(&self) -> Arc<Model> {
        Arc::clone(&self.model.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn set_declarations(&self, mut declarations: Declarations, roles: &Roles) {
        // Stored events keep their personal fields when the declarations that marked them are lost or replaced.
        declarations.personal_fields.extend(self.model().declarations.personal_fields.iter().cloned());
        *self.model.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(Model::new(declarations, roles));
    }

    /// Reports a committed write to the metrics and to the live listeners.
    pub(crate) fn announce(&self, changes: Changes) {
        // A rebuild would count every old flow again.
        let fresh = changes.finished.iter().filter(|flow| flow.at >= self.started_at);
        fresh.for_each(|flow| self.metrics.finished(flow));
        if !changes.flows.is_empty() {
            self.notify(Changed::Flows(Arc::new(changes.flows)));
        }
    }

    pub(crate) fn notify(&self, changed: Changed) {
        // Fails only when there is no listener.
        let _ = self.changes.send(changed);
    }

    /// A service's dead letters, of the flow that their headers name or of any, and whether those are all. Each request may take `timeout`.
    pub(crate) async fn dead_letters_of(
        &self,
        service: &str,
        flow: Option<Uuid>,
        timeout: Duration,
    ) -> (Vec<Summary>, bool) {
        let mut letters = Vec::new();
        let mut is_complete = true;
        // Read apart, so that the parked backlog of a paused subscriber hides no dead ones.
        for state in [StateFilter::Dead, StateFilter::Parked] {
            let mut cursor = None;
            for _ in 0..DEAD_PAGES_MAX {
                let filter = Filter { state: Some(state), flow, ..Filter::default() };
                let request = ListRequest { filter, limit: Some(LIMIT_MAX), cursor };
                let Ok(Ok(page)) = tokio::time::timeout(timeout, self.ask(service, &request)).await else {
                    return (letters, false);
                };
                letters.extend(page.letters.into_iter().filter(|it| is_dead_letter(&it.state, &it.reason)));
                cursor = page.next_cursor;
                if cursor.is_none() {
                    break;
                }
            }
            is_complete &= cursor.is_none();
        }
        (letters, is_complete)
    }
}
