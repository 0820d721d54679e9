import { event, personal, type EventOptions } from "sagamesh";
import { z } from "zod";

const trip = z.object({ trip_id: z.uuid().describe("The trip. Its events are handled in order.") });

export const TripRequested = event(
  "trips.trip_requested",
  trip.extend({
    traveller: personal(z.string().regex(/\S/)).describe("The traveller's name."),
    flight: z.string().regex(/\S/).describe("The flight number."),
    seats: z.int().min(1).max(255).describe("How many seats."),
  }),
  { key: "trip_id", description: "A traveller asked for a trip.", entry: true, undoneBy: "trips.trip_cancelled" },
);

/** Declares an event that only names its trip. */
const ofTrip = <Name extends string>(name: Name, description: string, role?: Partial<EventOptions>) =>
  event(name, trip, { ...role, description, key: "trip_id" });

export const FlightReleased = ofTrip("flights.flight_released", "The seats are free again.", { undo: true });
export const FlightBooked = ofTrip("flights.flight_booked", "The seats are booked.", { undoneBy: FlightReleased });
export const FlightRefused = ofTrip("flights.flight_refused", "The flight has too few seats.", { failure: true });
export const HotelReleased = ofTrip("hotels.hotel_released", "The room is free again.", { undo: true });
export const HotelBooked = ofTrip("hotels.hotel_booked", "The room is booked.", { undoneBy: HotelReleased });
export const HotelRefused = ofTrip("hotels.hotel_refused", "The hotel has no room for the party.", { failure: true });
export const TripConfirmed = ofTrip("trips.trip_confirmed", "The trip has its flight and its hotel.", { end: true });
export const TripCancelled = ofTrip("trips.trip_cancelled", "The trip will not take place.", { undo: true, end: true });
export const TripExpired = ofTrip("trips.trip_expired", "The time for booking the trip is over.");
export const FlightUnneeded = ofTrip("trips.flight_unneeded", "A cancelled trip holds seats.");
export const HotelUnneeded = ofTrip("trips.hotel_unneeded", "A cancelled trip holds a room.");
