import * as sagamesh from "sagamesh";
import { event, Reject } from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

const item = z.object({ name: z.string() });
export const Ordered = event("ordered", item, { key: "name" });
export const Expired = event("expired", item, { key: "name" });

export const service = sagamesh.service("shop", { db: postgres });

service.operation("POST /orders", item, { publishes: [Ordered] }, (tx, order) => tx.publish(Ordered, order));

service.subscriber("sell", Ordered, {}, async (tx, { name }) => {
  const { rowCount } = await tx.db.query("delete from item where name = $1", [name]);
  if (rowCount === 0) throw new Reject("it is sold out");
});

export const order = service
  .saga("order", z.object({ count: z.int().default(0) }))
  .on(Ordered, { publishes: [Expired] }, (state, effects, ordered) => {
    state.count += 1;
    effects.schedule(Expired, ordered, "1h");
  });
