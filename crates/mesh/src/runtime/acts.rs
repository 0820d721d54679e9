//! Gathers the declarations that an operator's acts are checked against.

use std::sync::Arc;

use super::description;
use super::service::Service;
use crate::handler::act::ActRules;
use crate::handler::act::offer::{Offer, RemoteOffer};

impl Service {
    /// For `meshctl sidecar`: adds the events that the program offers to operators, and the names of its personal fields.
    #[doc(hidden)]
    #[must_use]
    pub fn with_remote_acts(mut self, offers: Vec<RemoteOffer>, personal: Vec<&'static str>) -> Self {
        self.remote_offers.extend(offers);
        self.personal.extend(personal);
        self
    }

    pub(super) fn take_act_rules(&mut self) -> ActRules {
        let own = description::offers(&self.registry, &self.declared);
        let mut offers: Vec<Offer> = own.into_iter().map(Offer::Rust).collect();
        for offer in std::mem::take(&mut self.remote_offers) {
            offers.push(match &self.remote_operations {
                Some(library) => Offer::Library(offer, Arc::clone(&library.program)),
                None => Offer::Schema(offer),
            });
        }
        ActRules { offers, personal: self.personal.clone() }
    }
}
