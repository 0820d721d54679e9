//! `flows publish`: reads the event to publish, and its flows.

use clap::Args;
use cli_base::outcome::Failure;
use client::broker::Broker;
use client::declarations::Declarations;
use flows::operator::{OfferError, Subject, Wish};

use super::chosen::{Chosen, Which};
use super::services::{Control, unanswered};
use super::{KEY_FLAG, event_name};

/// The arguments of `flows publish`.
#[derive(Debug, Clone, Args)]
#[group(skip)]
pub(crate) struct Publish {
    /// The event: CancellationRequested, or orders.cancellation_requested. The flows must be of one kind, which
    /// --type with their entry event selects
    event: String,
    /// The fields of its body as a JSON object, for every flow. The service fills in the key's field
    #[arg(long, value_name = "JSON", default_value = "{}", value_parser = flows::acts::body)]
    data: String,
    #[command(flatten)]
    which: Which,
}

impl Publish {
    pub(super) async fn read(
        &self,
        broker: &Broker,
        declarations: &Declarations,
    ) -> anyhow::Result<(Wish, Vec<Chosen>)> {
        let event = event_name::resolve(&self.event, &declarations.catalogue.services)?;
        let mut wish = Wish::new(Subject::Publish { event, body: self.data.clone() }, self.which.key.clone(), KEY_FLAG);
        wish.read_offer(&Control(broker)).await.map_err(|error| match error {
            OfferError::NotOffered(why) => Failure::usage(why),
            OfferError::Unanswered(error) => unanswered(wish.service(), error),
        })?;
        let flows = self.which.read(broker, declarations).await?;
        if let Some(kinds) = wish.mixed_kinds(flows.iter().map(|it| &it.target)).filter(|_| self.which.is_by_filter()) {
            return Err(Failure::usage(format!(
                "the filters select several kinds of flow ({kinds}): add --type with the event that begins one kind"
            )));
        }
        Ok((wish, flows))
    }
}
