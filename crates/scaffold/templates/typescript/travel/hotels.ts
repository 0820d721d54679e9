import * as sagamesh from "sagamesh";
import { postgres } from "sagamesh/pg";

import { HotelBooked, HotelRefused, HotelReleased, HotelUnneeded, TripRequested } from "./events.ts";

export const service = sagamesh.service("hotels", {
  db: postgres,
  schema: new URL("hotels.sql", import.meta.url),
});

// A room sleeps up to four.
service.subscriber("book-hotel", TripRequested, { publishes: [HotelBooked, HotelRefused] }, async (tx, trip) => {
  if (trip.seats > 4) return tx.publish(HotelRefused, trip);
  await tx.db.query("insert into stay (trip_id) values ($1)", [trip.trip_id]);
  tx.publish(HotelBooked, trip);
});

// The compensation: gives back the room of a cancelled trip.
service.subscriber("release-hotel", HotelUnneeded, { publishes: [HotelReleased] }, async (tx, trip) => {
  await tx.db.query("delete from stay where trip_id = $1", [trip.trip_id]);
  tx.publish(HotelReleased, trip);
});

if (sagamesh.isMain(import.meta)) await service.main();
