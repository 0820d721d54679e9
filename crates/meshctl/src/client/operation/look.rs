//! What an operation would do. All are asked before anything is begun, and who cannot say holds up no other.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Order, Work};
use crate::base::outcome::Outcome;
use crate::base::output::say;
use crate::client::broker::Broker;
use crate::client::control;
use crate::client::services::{Asked, Missing};

impl Order {
    /// Asks each service what it would do; `missing` are those that are left out already. One that has begun this operation
    /// before has its operation taken as it is. One that cannot say is left out as well. How those are asked again is said.
    ///
    /// # Errors
    /// When nobody can say. Of one service that is asked alone, with what it refuses.
    pub async fn look<P: DeserializeOwned>(
        &self,
        broker: &Broker,
        verb: &str,
        questions: BTreeMap<String, Value>,
        missing: Missing,
    ) -> anyhow::Result<(Asked<P>, Work)> {
        let is_alone = questions.len() == 1 && missing.is_nothing();
        let (mut asked, mut work) = (Asked::without(missing), Work::default());
        for (service, question) in questions {
            let told = match self.earlier(broker, &service).await {
                Ok(Some(earlier)) => {
                    work.add(Ok(earlier));
                    continue;
                }
                Ok(None) => control::ask_for(broker, &service, verb, &question).await,
                Err(error) => Err(error),
            };
            match told {
                Err(error) if is_alone => return Err(error.during(format!("cannot ask {service} what it would do"))),
                told => asked.take(service, told),
            }
        }
        for (service, why) in asked.missing.by_name() {
            say(format_args!("going on without {service}: {why}; ask it again alone, with `--service {service}`"));
        }
        if asked.answered.is_empty() && work.is_nothing() {
            asked.missing.ended(Outcome::No)?;
        }
        Ok((asked, work))
    }
}
