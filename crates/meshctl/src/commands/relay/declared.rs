//! Holds a program to its declarations: the events of a reply here, and those of `mesh.publish` in the database.

mod constraints;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, anyhow};
use futures_util::future::BoxFuture;
use jsonschema::Validator;
use mesh::remote::{Mode, Post, RemoteSubscriber, RepliedEvent, ReplyEvent, Transport};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::base::json::read_json;
use crate::base::output::say;
use crate::project::subscribers::{FILE_VARIABLE, Subscribers, TEXT_VARIABLE, schema_path};

/// Returns the subscribers with their replies checked, and the rows of `mesh.declared_event`.
pub(super) fn enforce(
    service: &str,
    subscribers: Option<Vec<RemoteSubscriber>>,
    variable: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<(Option<Vec<RemoteSubscriber>>, Option<Value>)> {
    let file = variable(FILE_VARIABLE);
    let declared = match (&file, variable(TEXT_VARIABLE)) {
        // A replay's pseudonyms may violate a schema.
        _ if variable(replay::protocol::SANDBOX_VARIABLE).is_some() => return Ok((subscribers, None)),
        (Some(path), _) => Subscribers::read(path.as_ref(), service)?,
        (None, Some(text)) => Subscribers::parse(text.as_bytes(), TEXT_VARIABLE, service)?,
        (None, None) => return Ok((subscribers, None)),
    };
    let (mut rows, mut validators) = (Vec::new(), BTreeMap::new());
    for (event_type, emitters) in declared.emitters() {
        let copy = file.as_ref().map(|file| schema_path(Path::new(file), event_type)).filter(|path| path.is_file());
        let schema: Option<Value> = copy.map(|path| read_json(&path)).transpose()?;
        let schema = schema.or_else(|| declared.schemas.get(event_type).cloned());
        if let Some(schema) = &schema {
            let validator = jsonschema::options().should_validate_formats(true).build(schema);
            let validator = validator.map_err(|error| anyhow!("{error}"));
            validators
                .insert(event_type.to_string(), validator.with_context(|| format!("the schema of {event_type}"))?);
        } else {
            say(format_args!("warning: the bodies of {event_type} are not checked: deploy what `meshctl sync` writes"));
        }
        let schema = schema.as_ref().map(constraints::of);
        rows.push(json!({ "event_type": event_type.to_string(), "emitters": emitters, "schema": schema }));
    }
    let validators = Arc::new(validators);
    let checked = |mut subscriber: RemoteSubscriber| {
        // The events in any other subscriber's reply are not published, so they must not fail its delivery.
        if subscriber.mode == Mode::Reply && !subscriber.publishes.is_empty() {
            let validators = Arc::clone(&validators);
            subscriber.transport = Box::new(Checked { transport: subscriber.transport, validators });
        }
        subscriber
    };
    Ok((subscribers.map(|all| all.into_iter().map(checked).collect()), Some(rows.into())))
}

/// Dead-letters a delivery whose reply violates a schema.
struct Checked {
    transport: Box<dyn Transport>,
    validators: Arc<BTreeMap<String, Validator>>,
}

impl Checked {
    fn problem(&self, event: &RepliedEvent) -> Option<String> {
        // The runtime refuses an undeclared type, and a body that no event may have, with a better message.
        let validator = self.validators.get(&event.event_type)?;
        let body: Value = serde_json::from_slice(&envelope::encode_body(&event.data).ok()?).ok()?;
        let error = validator.validate(&body).err()?;
        let path = error.instance_path().to_string().replace('/', ".");
        Some(format!("the schema of {} refuses this body: body{path}: {}", event.event_type, error.masked()))
    }
}

impl Transport for Checked {
    fn send(&self, key: Uuid, event: String) -> BoxFuture<'_, Result<Vec<RepliedEvent>, mesh::Failure>> {
        self.transport.send(key, event)
    }

    fn post(&self, post: Post) -> BoxFuture<'_, Result<Vec<ReplyEvent>, mesh::Failure>> {
        Box::pin(async move {
            let replied = self.transport.post(post).await?;
            let problem = (1_usize..).zip(&replied).find_map(|(number, it)| Some((number, self.problem(&it.event)?)));
            match problem {
                Some((number, why)) => Err(mesh::Failure::Reject(anyhow!("event {number} of the reply: {why}"))),
                None => Ok(replied),
            }
        })
    }

    fn probe(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        self.transport.probe()
    }
}
