use events::*;
use sagamesh::prelude::*;

/// A trip needs a flight and a hotel. If one is refused or late, the other is undone, even if it is booked afterwards.
#[derive(serde::Serialize, serde::Deserialize)]
pub struct Trip {
    parts: Join,
}

#[saga("trip", default = Self { parts: Join::of(["flight", "hotel"]) }, ends_when = self.parts.has_ended())]
impl Trip {
    #[step(publishes![TripExpired])]
    fn requested(&mut self, effects: &mut Effects, event: &TripRequested) {
        effects.schedule(TripExpired { trip_id: event.trip_id }, std::time::Duration::from_mins(15));
    }

    #[step(FlightBooked => self.parts.done("flight"), publishes![TripConfirmed, FlightUnneeded])]
    #[step(HotelBooked => self.parts.done("hotel"), publishes![TripConfirmed, HotelUnneeded])]
    #[step(FlightRefused | HotelRefused | TripExpired => self.parts.cancel(),
        publishes![TripCancelled, FlightUnneeded, HotelUnneeded])]
    fn decided(&mut self, effects: &mut Effects, trip_id: uuid::Uuid, decision: Decision) {
        effects.publish_if(decision.completed, TripConfirmed { trip_id });
        effects.publish_if(decision.failed, TripCancelled { trip_id });
        effects.publish_if(decision.undoes("flight"), FlightUnneeded { trip_id });
        effects.publish_if(decision.undoes("hotel"), HotelUnneeded { trip_id });
    }
}
