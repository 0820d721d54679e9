//! The interface through which the observer reaches a mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_nats::jetstream;
use async_trait::async_trait;
use flows::Survey;
use protocol::endpoint::Endpoint;
use sagamesh_contracts::Roles;
use sagamesh_contracts::catalogue::ServiceEntry;
use sagamesh_contracts::flow::Flow;
use serde_json::Value;

use crate::view::{EventSchema, Finding};

/// The stream of events.
pub(crate) const STREAM: &str = "EVT";

/// Schemas by event, `<domain>.<event>`, and major version.
pub type Schemas = BTreeMap<(String, u16), EventSchema>;

/// A connection to a mesh. `meshctl` implements it with the code of its own commands.
#[async_trait]
pub trait MeshClient: std::fmt::Debug + Send + Sync {
    /// The NATS connection.
    fn nats(&self) -> &async_nats::Client;

    /// JetStream on that connection.
    fn jetstream(&self) -> &jetstream::Context;

    /// Reads the declarations that are installed in the mesh.
    async fn declarations(&self) -> anyhow::Result<Declarations>;

    /// Reads the declarations together with the roles of their events. By default there are no roles.
    async fn declarations_and_roles(&self) -> anyhow::Result<(Declarations, Roles)> {
        Ok((self.declarations().await?, Roles::default()))
    }

    /// Reads the schemas that are installed in the mesh. By default there are none.
    async fn schemas(&self) -> anyhow::Result<Schemas> {
        Ok(Schemas::new())
    }

    /// Sends a survey's requests, and adds their outcomes to it. A service that takes longer than `timeout` has not answered.
    async fn survey(&self, survey: &mut Survey<'_>, timeout: Duration);

    /// Whether a service that sends no heartbeat is down, and not merely busy. By default its silence is enough.
    async fn is_down(&self, _service: &str) -> bool {
        true
    }

    /// Calls a control endpoint of a service.
    async fn control(&self, service: &str, endpoint: Endpoint, request: &Value) -> Result<Value, ControlError>;

    /// Returns the capture file of the flow with this key or id, with pseudonyms for the personal fields.
    async fn capture(&self, flow: &str, personal_fields: &BTreeSet<String>) -> anyhow::Result<Vec<u8>>;
}

/// The declarations of all owners of a mesh.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Declarations {
    /// The catalogue.
    pub services: Vec<ServiceEntry>,
    /// The kinds of flows.
    pub flows: Vec<Flow>,
    /// The names of the fields that hold personal data.
    pub personal_fields: BTreeSet<String>,
    /// The defects of the graph.
    pub findings: Vec<Finding>,
}

/// Why a control request failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// The service answered with an error.
    #[error("{description}")]
    Refused {
        /// The HTTP status that fits it.
        code: u64,
        /// The service's message.
        description: String,
    },
    /// No usable answer came.
    #[error("{0}")]
    NoAnswer(String),
}
