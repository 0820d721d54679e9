//! Tests local saga state, on the trip of the project template and on a tally that several flows share.

mod capture;
mod join;
mod parts;
mod state;

use envelope::{Event, RawMessage};
use mesh::clock::{Clock, System};
use mesh::prelude::*;
use serde::{Deserialize, Serialize};

use events::{Added, Summed};

#[expect(unreachable_pub, clippy::needless_pass_by_value, reason = "the template is for a crate without these lints")]
pub(crate) mod trip {
    use super::events;
    include!("../../../meshctl/templates/travel/services/trips/src/trip.rs");
}

/// The template's events, with the test service in the place of `trips`.
pub(crate) mod events {
    macro_rules! events {
        ($domain:literal: $($name:ident $({ $($field:ident: $kind:ty),* })?),*) => { $(
            #[derive(Debug, serde::Serialize, serde::Deserialize, schemars::JsonSchema, contracts::Event)]
            #[event(domain = $domain, key = trip_id)]
            pub(crate) struct $name { pub(crate) trip_id: uuid::Uuid, $($(pub(crate) $field: $kind),*)? }
        )* };
    }
    events!("probe": TripRequested, TripExpired, TripConfirmed, TripCancelled, FlightUnneeded, HotelUnneeded);
    events!("partner": FlightBooked, FlightRefused, HotelBooked, HotelRefused);
    events!("partner": Added { account: String, text: String });
    events!("probe": Summed { bytes: u32 });
}

/// The texts of an account, from any flow. It ends with a full stop.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Tally {
    text: String,
}

#[saga("tally", ends_when = self.text.ends_with('.'), personal = ["text"])]
impl Tally {
    #[step(key = account, publishes![Summed])]
    fn add(&mut self, effects: &mut Effects, event: &Added) -> Result<(), Failure> {
        self.text += &event.text;
        if self.text.ends_with("!!") {
            return Err(Failure::Reject(anyhow::anyhow!("too loud")));
        }
        effects
            .publish_if(!event.text.is_empty(), Summed { trip_id: event.trip_id, bytes: self.text.len().try_into()? });
        Ok(())
    }
}

fn added(flow: u128, account: &str, text: &str) -> Added {
    Added { trip_id: uuid::Uuid::from_u128(flow), account: account.to_owned(), text: text.to_owned() }
}

pub(crate) fn fresh(event: &impl Event) -> RawMessage {
    mesh::testing::message(event, System.draw_id()).unwrap()
}
