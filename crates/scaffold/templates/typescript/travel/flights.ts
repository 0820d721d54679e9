import * as sagamesh from "sagamesh";
import { postgres } from "sagamesh/pg";

import { FlightBooked, FlightRefused, FlightReleased, FlightUnneeded, TripRequested } from "./events.ts";

export const service = sagamesh.service("flights", {
  db: postgres,
  schema: new URL("flights.sql", import.meta.url),
});

// However often the event is delivered, the seats are taken once.
service.subscriber("book-flight", TripRequested, { publishes: [FlightBooked, FlightRefused] }, async (tx, trip) => {
  const book = `with taken as (update flight set free = free - $3 where number = $2 and free >= $3 returning number)
                insert into booking (trip_id, number, seats) select $1, number, $3 from taken`;
  const { rowCount } = await tx.db.query(book, [trip.trip_id, trip.flight, trip.seats]);
  tx.publish(rowCount ? FlightBooked : FlightRefused, trip);
});

service.subscriber("release-flight", FlightUnneeded, { publishes: [FlightReleased] }, async (tx, trip) => {
  const release = `with released as (delete from booking where trip_id = $1 returning number, seats)
                   update flight set free = free + seats from released where flight.number = released.number`;
  await tx.db.query(release, [trip.trip_id]);
  tx.publish(FlightReleased, trip);
});

if (sagamesh.isMain(import.meta)) await service.main();
