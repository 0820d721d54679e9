import { event, Reject, service } from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

const item = z.object({ name: z.string() });
export const Ordered = event("ordered", item, { key: "name" });
export const Expired = event("expired", item, { key: "name" });

export const mesh = service("shop", { db: postgres });

mesh.operation("POST /orders", item, { publishes: [Ordered] }, (tx, order) => tx.publish(Ordered, order));

mesh.subscriber("sell", Ordered, {}, async (tx, { name }) => {
  const { rowCount } = await tx.db.query("delete from item where name = $1", [name]);
  if (rowCount === 0) throw new Reject("it is sold out");
});

export const order = mesh
  .saga("order", z.object({ count: z.int().default(0) }))
  .on(Ordered, { publishes: [Expired] }, (state, effects, ordered) => {
    state.count += 1;
    effects.schedule(Expired, ordered, "1h");
  });
