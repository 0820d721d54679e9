// A service whose errors quote whatever they can, for `tests/e2e/leaks.rs`. The other two languages have the same.

import { z } from "zod";

import { postgres } from "../../src/adapters/pg.ts";
import * as sagamesh from "../../src/index.ts";
import { event, personal, Reject } from "../../src/index.ts";

const { SMS_KEY, SMS_URL } = process.env;

const named = z.object({ id: z.string(), name: personal(z.string()) });
const Booked = event("typescript.booked", named, { key: "id", entry: true, end: true });
const Invited = event("typescript.invited", named, { key: "id", entry: true });
const abandoned = z.object({ id: z.string(), reason: z.string() });
const Abandoned = event("typescript.abandoned", abandoned, { key: "id", end: true });
const Guest = z.object({ name: personal(z.string()), password: z.string() });

const service = sagamesh.service("typescript", { db: postgres });

service.operation("POST /guests", Guest, { publishes: [Booked, Invited] }, (tx, { name }) => {
  tx.publish(Booked, { id: "typescript-booking", name });
  tx.publish(Invited, { id: "typescript-invitation", name });
});

service.operation("POST /refusals/{name}", Guest, { publishes: [] }, async (tx, { name, password }) => {
  await tx.db.query("insert into guest values ($1, $2, 9)", [name, password]).catch((cause: unknown) => {
    throw new Error(`no seat for ${name} with ${password}`, { cause });
  });
});

service.subscriber("seat", Booked, { attempts: 2 }, async (tx, { name }) => {
  await tx.db.query("insert into guest values ($1, $2, 9)", [name, SMS_KEY]);
});

service.call(
  "send-text",
  Invited,
  {
    publishes: [Abandoned],
    attempts: 2,
    giveUp: (tx, { id }, { error }) => tx.publish(Abandoned, { id, reason: error }),
  },
  (_, { name }) => {
    // As an HTTP client does, which keeps the request in its error.
    throw Object.assign(new Error(`503 for ${SMS_URL} as ${SMS_KEY} to ${name}`), { request: { url: SMS_URL, name } });
  },
);

service
  .saga("invitation", z.object({ name: z.string().default("") }))
  .on(Invited, {}, (state, _, { name }) => {
    state.name = name;
  })
  .on(Abandoned, {}, (state) => {
    throw new Reject(`no mailbox for ${state.name}`);
  });

await service.main();
