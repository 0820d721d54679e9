//! Turns one control request into its reply, for a service with either store.

use std::sync::Arc;

use bytes::Bytes;
use capture::protocol::{CaptureRequest, FLOWS_MAX};
use protocol::act::{self, Choices};
use protocol::dead::{self, Details, LIMIT_MAX, ListRequest, Page, Preview, PreviewRequest};
use protocol::endpoint::Endpoint;
use protocol::explain::{ASKED_MAX, ExplainReply, ExplainRequest};
use protocol::gap::Acceptance;
use protocol::history::{History, HistoryRequest};
use protocol::holdup::HoldupsRequest;
use protocol::operation::{self, Action, Operations, Start, StopRequest};
use protocol::outbox::{OutboxRequest, ProbeRequest, ReconcileRequest, RetryFilter, WhyRequest};
use protocol::rebuild as rebuilds;
use protocol::rehearsal::RehearseRequest;
use protocol::saga::SagasRequest;
use protocol::status::{CheckReport, StatusReply, StatusRequest};
use protocol::subscriber::{self, Change};
use protocol::{Reply, Request};
use serde::Serialize;

use super::acts::Acts;
use super::request::{Refused, read};
use super::{blockers, gaps, holdups, joins, outbox, rebuild, sagas, subscribers};
use crate::admin::rebuild::Rebuilder;
use crate::admin::replay::Replayer;
use crate::base::context::ServiceContext;
use crate::base::lifecycle::Lifecycle;
use crate::handler::act::ActRules;
use crate::handler::mesh::Mesh;
use crate::outbox::{report, schedule};
use crate::store::DeadLetterStore;
use crate::store::postgres::explain::redrives;

/// The size of a page of dead letters, unless the request gives one.
const LIMIT: u16 = 50;

/// The service state that control requests read and act on.
pub(crate) struct Control<S: DeadLetterStore> {
    pub(crate) context: Arc<ServiceContext>,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) store: Arc<S>,
    pub(crate) replayer: Replayer<S::Inbox>,
    /// None without a database. Such a service has no outbox.
    pub(crate) mesh: Option<Mesh>,
    /// None without a database.
    pub(crate) rebuilder: Option<Arc<Rebuilder>>,
    pub(crate) act_rules: ActRules,
}

impl<S: DeadLetterStore> Control<S> {
    pub(super) async fn answer(&self, endpoint: Endpoint, body: &[u8]) -> Result<Bytes, Refused> {
        let store = &*self.store;
        let no_tables = || Refused::Bad("a service without a database has no tables to rebuild".to_owned());
        let rebuilder = || self.rebuilder.as_deref().ok_or_else(no_tables);
        let now = || self.context.clock.now();
        match endpoint {
            Endpoint::Status => self.reply::<StatusRequest>(self.status()),
            Endpoint::Explain => self.answer_explain(body).await,
            Endpoint::Outbox => self.reply::<OutboxRequest>(report::look(self.mesh()?.pool()).await?),
            Endpoint::Reconcile => {
                self.reply::<ReconcileRequest>(outbox::reconcile(self.mesh()?.pool(), read(body)?).await?)
            }
            Endpoint::RouteProbe => self.reply::<ProbeRequest>(outbox::probe(self.mesh()?).await?),
            Endpoint::OutboxWhy => self.reply::<WhyRequest>(outbox::why(self.mesh()?.pool(), read(body)?).await?),
            Endpoint::OutboxPreview => {
                self.reply::<RetryFilter>(outbox::preview(self.mesh()?.pool(), read(body)?).await?)
            }
            Endpoint::OutboxRetry => self.reply::<Start>(outbox::retry(self.mesh()?, read(body)?).await?),
            Endpoint::DeadList => self.reply::<ListRequest>(self.list(read(body)?).await?),
            Endpoint::DeadShow => self.reply::<dead::ShowRequest>(self.show(read(body)?).await?),
            Endpoint::DeadPreview => self.reply::<PreviewRequest>(self.preview(read(body)?).await?),
            Endpoint::DeadRedrive => self.reply::<Start>(store.redrive(&read(body)?).await?),
            Endpoint::DeadDiscard => self.reply::<Start>(store.discard(&read(body)?).await?),
            Endpoint::DeadRehearse => {
                self.reply::<RehearseRequest>(store.rehearse(&read::<RehearseRequest>(body)?.filter).await?)
            }
            Endpoint::OperationList => self.list_operations().await,
            Endpoint::OperationShow => self.show_operation(body).await,
            Endpoint::OperationStop => {
                let StopRequest { operation_id, who } = read(body)?;
                self.reply::<StopRequest>(store.stop(operation_id, &who).await?)
            }
            Endpoint::Capture => self.capture(read(body)?).await,
            Endpoint::Replay if self.replayer.in_sandbox => encode(&self.replayer.step_and_publish(read(body)?).await),
            Endpoint::Replay => Err(Refused::NotFound("this process is not in a sandbox".to_owned())),
            Endpoint::SubscriberList => {
                let listed = subscribers::list(store, self.mesh.as_ref().map(Mesh::pool)).await?;
                self.reply::<subscriber::ListRequest>(listed)
            }
            Endpoint::SubscriberPause => self.reply::<Change>(subscribers::pause(store, read(body)?, now()).await?),
            Endpoint::SubscriberResume => self.reply::<Change>(subscribers::resume(store, read(body)?, now()).await?),
            Endpoint::RebuildPreview => {
                self.reply::<rebuilds::PreviewRequest>(rebuild::preview(rebuilder()?, read(body)?).await?)
            }
            Endpoint::RebuildStart => {
                self.reply::<rebuilds::StartRequest>(rebuild::start(rebuilder()?, read(body)?).await?)
            }
            Endpoint::RebuildShow => {
                self.reply::<rebuilds::ShowRequest>(rebuild::show(rebuilder()?, read(body)?).await?)
            }
            Endpoint::GapAccept => {
                let accepted = gaps::accept(store.records(), self.lifecycle.readiness(), read(body)?).await?;
                self.reply::<Acceptance>(accepted)
            }
            Endpoint::ActList if self.mesh.is_none() => self.reply::<act::ListRequest>(Choices::default()),
            Endpoint::ActList => self.reply::<act::ListRequest>(self.acts()?.list(read(body)?).await?),
            Endpoint::ActPreview => self.reply::<act::Act>(self.acts()?.preview(read(body)?).await?),
            Endpoint::ActApply => self.reply::<act::ApplyRequest>(self.acts()?.apply(read(body)?).await?),
        }
    }

    /// The endpoint `explain` takes three kinds of request.
    async fn answer_explain(&self, body: &[u8]) -> Result<Bytes, Refused> {
        if let Ok(SagasRequest { sagas_of }) = read(body) {
            return self.reply::<SagasRequest>(
                sagas::states(self.mesh()?.pool(), &self.replayer.state.sagas, sagas_of).await?,
            );
        }
        if let Ok(request) = read(body) {
            return self.reply::<HoldupsRequest>(holdups::find(&*self.store, request).await?);
        }
        self.reply::<ExplainRequest>(self.explain(read(body)?).await?)
    }

    fn mesh(&self) -> Result<&Mesh, Refused> {
        self.mesh.as_ref().ok_or_else(|| Refused::NotFound("this service has no outbox".to_owned()))
    }

    fn acts(&self) -> Result<Acts<'_>, Refused> {
        let no_outbox = || Refused::Bad("a service without a database has no events, timers or sagas".to_owned());
        let mesh = self.mesh.as_ref().ok_or_else(no_outbox)?;
        Ok(Acts { mesh, rules: &self.act_rules, sagas: &self.replayer.state.sagas })
    }

    fn reply<R: Request>(&self, content: R::Reply) -> Result<Bytes, Refused> {
        let ServiceContext { name, build, instance, .. } = *self.context;
        encode(&Reply { service: name.to_owned(), build: build.to_owned(), instance, content })
    }

    fn status(&self) -> StatusReply {
        let database_connections = self.mesh.as_ref().map(Mesh::pool).map(|pool| {
            let counts = [
                ("open", u64::from(pool.size())),
                ("idle", u64::try_from(pool.num_idle()).unwrap_or(u64::MAX)),
                ("most", u64::from(pool.options().get_max_connections())),
            ];
            let of_server = self.context.ops.server_connections().into_iter().flat_map(|server| {
                [
                    ("server_started", server.started.unsigned_abs()),
                    ("server_most", server.most.unsigned_abs()),
                    ("server_open", server.open.unsigned_abs()),
                    ("has_pooler", server.has_pooler.into()),
                ]
            });
            counts.into_iter().chain(of_server).map(|(name, count)| (name.to_owned(), count)).collect()
        });
        let mut readiness = self.context.background.add_to(self.lifecycle.readiness().report());
        let held = self.context.history.held();
        if let Some(rollback) = &held.rollback {
            let unchecked = held.unchecked.map(|unchecked| format!("{unchecked}. Otherwise, ")).unwrap_or_default();
            readiness.checks.push(CheckReport {
                name: "rollback".to_owned(),
                ok: false,
                detail: Some(format!("{unchecked}{rollback}")),
            });
        }
        if let Some(detail) = self.context.ops.server_given_up() {
            readiness.checks.push(CheckReport { name: "jetstream".to_owned(), ok: false, detail: Some(detail) });
        }
        let versions = self.lifecycle.readiness().versions();
        StatusReply {
            readiness,
            database_connections,
            versions,
            gap: self.lifecycle.readiness().gap(),
            full_pool: self.context.connections.full(),
        }
    }

    async fn explain(&self, ExplainRequest { events, keys }: ExplainRequest) -> Result<ExplainReply, Refused> {
        if events.len() + keys.len() > ASKED_MAX {
            return Err(Refused::Bad(format!("at most {ASKED_MAX} events and keys in one request")));
        }
        let mut reply = ExplainReply::default();
        reply.deliveries = self.store.deliveries(&events).await.map_err(|error| Refused::failed(&*error))?;
        reply.blocked = blockers::explain(self.store.records(), &mut reply.deliveries).await?;
        subscribers::explain_pauses(&*self.store, &mut reply.deliveries).await?;
        reply.is_complete = true;
        if let Some(pool) = self.mesh.as_ref().map(Mesh::pool) {
            // An event moves from the schedule to the outbox, so the other order could miss it in both.
            let (scheduled, has_all_scheduled) = schedule::of_flows(pool, &keys).await?;
            let (unpublished, has_all_unpublished) = report::unpublished(pool, &keys).await?;
            reply.scheduled = scheduled;
            reply.unpublished = unpublished;
            reply.is_complete = has_all_scheduled && has_all_unpublished;
            reply.redrives = redrives(pool, &events).await?;
            reply.joins = joins::open(pool, &self.replayer.state.sagas, &events, &keys).await?;
        }
        Ok(reply)
    }

    async fn list(&self, request: ListRequest) -> Result<Page, Refused> {
        let limit = request.limit.unwrap_or(LIMIT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(Refused::Bad(format!("`limit` is 1 to {LIMIT_MAX}")));
        }
        self.store.list(&request.filter, request.cursor, limit).await.map_err(|error| Refused::failed(&error))
    }

    async fn show(&self, dead::ShowRequest { id }: dead::ShowRequest) -> Result<Details, Refused> {
        let found = self.store.show(id).await.map_err(|error| Refused::failed(&error))?;
        found.ok_or_else(|| Refused::NotFound(format!("there is no dead letter {id}: it may be settled by now")))
    }

    async fn list_operations(&self) -> Result<Bytes, Refused> {
        let operations = self.store.operations().await.map_err(|error| Refused::failed(&error))?;
        self.reply::<operation::ListRequest>(Operations { operations })
    }

    async fn show_operation(&self, body: &[u8]) -> Result<Bytes, Refused> {
        let Ok(HistoryRequest { history_of }) = read(body) else {
            let operation::ShowRequest { operation_id } = read(body)?;
            return self.reply::<operation::ShowRequest>(self.store.progress(operation_id).await?);
        };
        let entries = self.store.history(&history_of).await.map_err(|error| Refused::failed(&error))?;
        self.reply::<HistoryRequest>(History { entries })
    }

    async fn preview(&self, PreviewRequest { action, filter }: PreviewRequest) -> Result<Preview, Refused> {
        if action == Action::Retry {
            let why = "dead letters are redriven or discarded; `outbox.preview` is for retries";
            return Err(Refused::Bad(why.to_owned()));
        }
        self.store.preview(action, &filter).await.map_err(|error| Refused::failed(&error))
    }

    async fn capture(&self, request: CaptureRequest) -> Result<Bytes, Refused> {
        if request.flows.len() > FLOWS_MAX {
            return Err(Refused::Bad(format!("at most {FLOWS_MAX} flows in one request")));
        }
        encode(&self.replayer.capture(request).await.map_err(|error| Refused::failed(&*error))?)
    }
}

fn encode(reply: &impl Serialize) -> Result<Bytes, Refused> {
    serde_json::to_vec(reply).map(Bytes::from).map_err(|error| Refused::failed(&error))
}
