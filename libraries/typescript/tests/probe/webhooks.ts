// Orders that a provider charges, and whose payment its webhook has to confirm before a deadline.

import { z } from "zod";

import { postgres } from "../../src/adapters/pg.ts";
import * as sagamesh from "../../src/index.ts";
import { event } from "../../src/index.ts";

const order = z.object({ id: z.string() });
const Placed = event("probe.placed", order, { key: "id", description: "An order is placed.", entry: true });
const Requested = event("probe.requested", order, { key: "id", description: "The provider has the charge." });
const Due = event("probe.due", order, { key: "id", description: "Its time is up." });
const Paid = event("probe.paid", order, { key: "id", description: "It is paid.", end: true });
const Cancelled = event("probe.cancelled", order, { key: "id", description: "It was not paid in time.", end: true });
const Refunded = event("probe.refunded", order, { key: "id", description: "A late payment is returned." });

const service = sagamesh.service("probe", { db: postgres, schema: "tests/probe/incidents.sql" });

service.operation("POST /orders", order, { publishes: [Placed] }, (tx, { id }) => tx.publish(Placed, { id }));

const hanging = new Set(["slow"]);

/** The provider. It ignores the first call for the order `slow`, and calls the webhook of `early` before it answers. */
async function charge(id: string): Promise<string> {
  if (hanging.delete(id)) await new Promise(() => undefined);
  if (id === "early") {
    const notice = { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify({ id }) };
    await fetch(`http://${process.env.MESH_LISTEN}/paid`, notice);
  }
  return "requested";
}

service.call(
  "charge",
  Placed,
  { publishes: [Requested, Due, Cancelled], result: z.string(), timeout: "3s", backoff: "10ms", attempts: 30 },
  (_, { id }) => charge(id),
  async (tx, { id }) => {
    await tx.db.query("insert into orders (id) values ($1) on conflict do nothing", [id]);
    tx.publish(Requested, { id });
    tx.schedule(Due, { id }, "1h");
  },
);

service.operation("POST /paid", order, { publishes: [Paid, Refunded] }, async (tx, { id }) => {
  tx.continueFlow(id);
  const paid = await tx.db.query("update orders set state = 'paid' where id = $1 and state = 'open'", [id]);
  if (paid.rowCount) tx.publish(Paid, { id });
});

service.subscriber("expire", Due, { publishes: [Cancelled] }, async (tx, { id }) => {
  const open = await tx.db.query("update orders set state = 'cancelled' where id = $1 and state = 'open'", [id]);
  if (open.rowCount) tx.publish(Cancelled, { id });
});

await service.main();
