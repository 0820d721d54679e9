// Subscriptions that renew every week, at the price that their plan has then.

import { z } from "zod";

import { postgres } from "../../src/adapters/pg.ts";
import * as sagamesh from "../../src/index.ts";
import { event, Reject } from "../../src/index.ts";

const subscription = z.object({ id: z.string() });
const renewal = subscription.extend({ round: z.int(), cents: z.int() });
const Subscribed = event("probe.subscribed", subscription, { key: "id", description: "It begins.", entry: true });
const Due = event("probe.due", subscription, { key: "id", description: "A week has passed." });
const Renewed = event("probe.renewed", renewal, { key: "id", description: "A week is paid." });
const Stopped = event("probe.stopped", subscription, { key: "id", description: "It has ended.", end: true });

const service = sagamesh.service("probe", { db: postgres, schema: "tests/probe/incidents.sql" });
service.capture("subscription", { keys: { id: "id" }, asFound: true });
service.capture("plan", { keys: { name: "plan" }, asFound: true });

service.operation("POST /subscriptions", subscription, { publishes: [Subscribed] }, async (tx, { id }) => {
  await tx.db.query("insert into subscription values ($1, 'basic')", [id]);
  tx.publish(Subscribed, { id });
});

service
  .saga("billing", z.object({ rounds: z.int().default(0) }), { endsWhen: ({ rounds }) => rounds > 52 })
  .on(Subscribed, { publishes: [Due] }, (_, effects, { id }) => effects.schedule(Due, { id }, "168h"))
  .onWithTx(Due, { publishes: [Renewed, Due, Stopped], recurring: true }, async (state, tx, { id }) => {
    state.rounds += 1;
    if (state.rounds > 52) return tx.publish(Stopped, { id });
    const price = "select cents from subscription join plan on name = subscription.plan where id = $1";
    const [plan] = (await tx.db.query<{ cents: number }>(price, [id])).rows;
    if (!plan) throw new Reject(`no price in round ${state.rounds}`);
    tx.publish(Renewed, { id, round: state.rounds, cents: plan.cents });
    tx.schedule(Due, { id }, "168h");
  });

await service.main();
