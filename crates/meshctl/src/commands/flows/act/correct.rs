//! `flows correct`: finds the saga state to correct.

use std::collections::BTreeSet;

use anyhow::bail;
use clap::{ArgGroup, Args};
use cli_base::outcome::{Failure, Outcome};
use client::broker::{Broker, RequestError};
use client::control::ask;
use client::declarations::Declarations;
use client::services::{Asked, Missing};
use envelope::ids;
use flows::operator::{Subject, Wish};
use futures_util::future::join_all;
use protocol::act::Edit;
use protocol::explain::ExplainRequest;
use protocol::saga::{SagaState, SagaStates, SagasRequest};

use super::KEY_FLAG;
use super::chosen::Chosen;
use crate::commands::flows::name::FlowName;

/// The code with which a service without a database refuses the question about sagas.
const BAD_REQUEST: u64 = 400;

/// The arguments of `flows correct`.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("edits").required(true).multiple(true).args(["set", "unset"])))]
#[group(skip)]
pub(crate) struct Correct {
    /// The key that started the flow, or the flow's id
    flow: FlowName,
    /// Set a field, such as status=paid or parts.waiting.0='"hotel"'. The value is JSON, or else a string. The field .
    /// is the whole state, and a JSON pointer such as /by/ann@example.org names a field with a dot; may be repeated
    #[arg(long, value_name = "FIELD=VALUE", value_parser = assignment)]
    set: Vec<Edit>,
    /// Remove a field, or an item of a list, after every --set; may be repeated
    #[arg(long, value_name = "FIELD", value_parser = |field: &str| flows::acts::edit(field, None))]
    unset: Vec<Edit>,
    /// The revision that `flows show` printed. The correction is refused if the state has changed since. --yes needs it
    /// [default: the revision of the preview]
    #[arg(long, value_name = "REVISION")]
    pub(super) revision: Option<String>,
    /// The saga, as NAME or SERVICE/NAME, if the flow has several
    #[arg(long, value_name = "NAME")]
    saga: Option<String>,
    /// The key of the state if that is not the flow's own
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
}

/// Parses the value of `--set`.
pub(crate) fn assignment(text: &str) -> Result<Edit, String> {
    let (field, value) = text.split_once('=').ok_or("write it as FIELD=VALUE")?;
    flows::acts::edit(field, Some(value))
}

/// A state, with its service.
type Found = (String, SagaState);

impl Correct {
    pub(super) async fn read(
        &self,
        broker: &Broker,
        declarations: &Declarations,
    ) -> anyhow::Result<(Wish, Vec<Chosen>)> {
        let flow = Chosen::named(broker, &self.flow, declarations).await?;
        let Asked { answered, missing } = self.ask(broker, &flow, declarations).await;
        let mut states = Vec::new();
        for (service, SagaStates { sagas }) in answered {
            states.extend(sagas.into_iter().map(|state| (service.clone(), state)));
        }
        let Some((service, state)) = self.choose(&flow, states)? else {
            missing.ended(Outcome::No)?;
            bail!("flow {} has no such saga state; `meshctl flows show` lists those that it has", flow.target.name);
        };
        let subject = Subject::Correct {
            service,
            saga: state.saga,
            revision: self.revision.clone(),
            changes: [self.set.as_slice(), self.unset.as_slice()].concat(),
            personal: declarations.personal_fields.iter().cloned().collect(),
        };
        Ok((Wish::new(subject, Some(state.key), KEY_FLAG), vec![flow]))
    }

    /// Asks for the states that have the wanted key. Without `--key`, also for those that the flow's events have
    /// touched.
    async fn ask(&self, broker: &Broker, flow: &Chosen, declarations: &Declarations) -> Asked<SagaStates> {
        let events = flow.timeline.as_ref().filter(|_| self.key.is_none()).map(|timeline| timeline.events.as_slice());
        let key = self.key.as_ref().unwrap_or(&flow.target.name);
        let subscribing = declarations.catalogue.services.iter().filter(|entry| !entry.reactions.is_empty());
        let answers = subscribing.map(async |entry| {
            let request = flows::saga_question(events.unwrap_or_default(), entry).unwrap_or_else(|| SagasRequest {
                sagas_of: ExplainRequest { events: Vec::new(), keys: vec![key.clone()] },
            });
            (&entry.service, ask(broker, &entry.service, &request).await)
        });
        let mut asked = Asked::without(Missing::default());
        for (service, answer) in join_all(answers).await {
            if !matches!(answer, Err(RequestError::Api { code: BAD_REQUEST, .. })) {
                asked.take(service.clone(), answer);
            }
        }
        asked
    }

    /// The one state that the flags mean. The states of the flow's own key go before those of its parts.
    fn choose(&self, flow: &Chosen, mut states: Vec<Found>) -> anyhow::Result<Option<Found>> {
        if let Some(name) = &self.saga {
            states.retain(|(service, state)| *name == state.saga || *name == format!("{service}/{}", state.saga));
        }
        let is_own = |(_, state): &Found| ids::is_flow_of(flow.target.flow_id, &state.key);
        if states.iter().any(is_own) {
            states.retain(is_own);
        }
        if states.len() > 1 {
            let sagas = states.iter().map(|(service, state)| format!("{service}/{}", state.saga));
            return Err(Failure::usage(format!(
                "flow {} has {} states, of {}: choose one with --saga or --key, as `meshctl flows show` lists them",
                flow.target.name,
                states.len(),
                Vec::from_iter(sagas.collect::<BTreeSet<_>>()).join(" and ")
            )));
        }
        Ok(states.pop())
    }
}
