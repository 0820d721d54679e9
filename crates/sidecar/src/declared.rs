//! Holds a program to its declarations: the events of a reply here, and those of `mesh.publish` in the database.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{anyhow, bail};
use cli_base::json::read_json;
use cli_base::output::say;
use futures_util::future::BoxFuture;
use sagamesh::remote::{BodySchema, DeclaredEvent, Post, ProgramHealth, RemoteOffer, ReplyEvent, Transport};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::subscribers::{Offered, Subscribers, schema_path};

/// The schemas of the events that the service publishes. The default accepts every body.
#[derive(Clone, Default)]
pub(crate) struct Schemas(Arc<BTreeMap<String, Schema>>);

struct Schema {
    json: Value,
    validator: BodySchema,
}

/// Returns the schemas, and the rows of `mesh.declared_event`. `file` is where the declarations come from, if from a file.
pub(crate) fn read(declared: &Subscribers, file: Option<&str>) -> anyhow::Result<(Schemas, Vec<DeclaredEvent>)> {
    let mut rows = Vec::new();
    let mut validators = BTreeMap::new();
    for (event_type, emitters) in declared.emitters() {
        let copy = file.map(|file| schema_path(Path::new(file), event_type)).filter(|path| path.is_file());
        let schema: Option<Value> = copy.map(|path| read_json(&path)).transpose()?;
        let schema = schema.or_else(|| declared.schemas.get(event_type).cloned());
        if let Some(schema) = &schema {
            let validator = BodySchema::new(event_type.to_string(), schema);
            if let Some(fault) = validator.fault() {
                bail!("{fault}");
            }
            validators.insert(event_type.to_string(), Schema { json: schema.clone(), validator });
        } else {
            say(format_args!("warning: the bodies of {event_type} are not checked: deploy what `meshctl sync` writes"));
        }
        rows.push(DeclaredEvent::new(event_type, &emitters, schema.as_ref()));
    }
    Ok((Schemas(Arc::new(validators)), rows))
}

impl Schemas {
    pub(crate) fn offer(&self, offered: &Offered) -> RemoteOffer {
        let event_type = offered.event.to_string();
        let schemas = self.clone();
        RemoteOffer {
            event: offered.event.clone(),
            revision: offered.revision,
            older_majors: offered.older_majors.clone(),
            key_field: offered.key.clone(),
            schema: self.0.get(&event_type).map(|schema| schema.json.clone()).unwrap_or_default(),
            problem: Box::new(move |body| schemas.problem(&event_type, body)),
        }
    }

    pub(crate) fn problem(&self, event_type: &str, data: &RawValue) -> Option<String> {
        // The runtime refuses an undeclared type, and a body that no event may have, with a better message.
        let Schema { validator, .. } = self.0.get(event_type)?;
        validator.problem(&envelope::encode_body(&data).ok()?)
    }
}

/// Dead-letters a delivery whose reply violates a schema.
pub(crate) struct Checked {
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) schemas: Schemas,
}

impl Transport for Checked {
    fn post(&self, post: Post) -> BoxFuture<'_, Result<Vec<ReplyEvent>, sagamesh::Failure>> {
        Box::pin(async move {
            let replied = self.transport.post(post).await?;
            let problem = |it: &ReplyEvent| self.schemas.problem(&it.event.event_type, &it.event.data);
            let problem = (1_usize..).zip(&replied).find_map(|(number, it)| Some((number, problem(it)?)));
            match problem {
                Some((number, why)) => Err(sagamesh::Failure::Reject(anyhow!("event {number} of the reply: {why}"))),
                None => Ok(replied),
            }
        })
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        self.transport.probe()
    }

    fn health(&self) -> Option<&Arc<ProgramHealth>> {
        self.transport.health()
    }
}
