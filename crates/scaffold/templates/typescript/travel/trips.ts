import * as sagamesh from "sagamesh";
import { join, Reply } from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

import { FlightBooked, FlightRefused, FlightUnneeded, HotelBooked, HotelRefused, HotelUnneeded } from "./events.ts";
import { TripCancelled, TripConfirmed, TripExpired, TripRequested } from "./events.ts";

export const service = sagamesh.service("trips", { db: postgres });

const NewTrip = TripRequested.schema.omit({ trip_id: true });

service.operation("POST /trips", NewTrip, { publishes: [TripRequested] }, (tx, body) => {
  const trip = { ...body, trip_id: tx.deriveId("trip") };
  tx.publish(TripRequested, trip);
  return Reply.accepted(trip);
});

/** A trip needs a flight and a hotel. If one is refused or late, the other is undone, even if it is booked later. */
export const trip = service
  .saga("trip", z.object({ parts: join(["flight", "hotel"]) }), { endsWhen: ({ parts }) => parts.hasEnded })
  .on(TripRequested, { publishes: [TripExpired] }, (_, effects, event) => effects.schedule(TripExpired, event, "15m"))
  .on(FlightBooked, { publishes: [TripConfirmed, FlightUnneeded] }, ({ parts }, effects, event) => {
    const { completed, undo } = parts.done("flight");
    if (completed) effects.publish(TripConfirmed, event);
    if (undo.includes("flight")) effects.publish(FlightUnneeded, event);
  })
  .on(HotelBooked, { publishes: [TripConfirmed, HotelUnneeded] }, ({ parts }, effects, event) => {
    const { completed, undo } = parts.done("hotel");
    if (completed) effects.publish(TripConfirmed, event);
    if (undo.includes("hotel")) effects.publish(HotelUnneeded, event);
  })
  .on(
    [FlightRefused, HotelRefused, TripExpired],
    { publishes: [TripCancelled, FlightUnneeded, HotelUnneeded] },
    ({ parts }, effects, event) => {
      const { failed, undo } = parts.cancel();
      if (failed) effects.publish(TripCancelled, event);
      if (undo.includes("flight")) effects.publish(FlightUnneeded, event);
      if (undo.includes("hotel")) effects.publish(HotelUnneeded, event);
    },
  );

if (sagamesh.isMain(import.meta)) await service.main();
