use std::time::Duration;

use events::*;
use mesh::prelude::*;

/// A trip needs a flight and a hotel. If either is refused or late, the other is undone, even if it is booked afterwards.
#[derive(Default, serde::Serialize, serde::Deserialize)]
pub struct Trip {
    flight: bool,
    hotel: bool,
    cancelled: bool,
}

#[saga("trip", ends_when = self.cancelled || (self.flight && self.hotel))]
impl Trip {
    #[step(publishes![TripExpired])]
    fn requested(&mut self, effects: &mut Effects, event: &TripRequested) {
        effects.schedule(TripExpired { trip_id: event.trip_id }, Duration::from_mins(15));
    }

    #[step(publishes![TripConfirmed, FlightUnneeded])]
    fn flight_booked(&mut self, effects: &mut Effects, &FlightBooked { trip_id }: &FlightBooked) {
        self.flight = true;
        effects.publish_if(self.cancelled, FlightUnneeded { trip_id });
        effects.publish_if(!self.cancelled && self.hotel, TripConfirmed { trip_id });
    }

    #[step(publishes![TripConfirmed, HotelUnneeded])]
    fn hotel_booked(&mut self, effects: &mut Effects, &HotelBooked { trip_id }: &HotelBooked) {
        self.hotel = true;
        effects.publish_if(self.cancelled, HotelUnneeded { trip_id });
        effects.publish_if(!self.cancelled && self.flight, TripConfirmed { trip_id });
    }

    #[step(on = [FlightRefused, HotelRefused, TripExpired], publishes![TripCancelled, FlightUnneeded, HotelUnneeded])]
    fn cancel(&mut self, effects: &mut Effects, trip_id: uuid::Uuid) {
        if !self.has_ended() {
            self.cancelled = true;
            effects.publish(TripCancelled { trip_id });
            effects.publish_if(self.flight, FlightUnneeded { trip_id });
            effects.publish_if(self.hotel, HotelUnneeded { trip_id });
        }
    }
}
