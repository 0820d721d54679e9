// A service as it was written for 0.2.0. The folder 0.2.0 has what that release's library and `sync` made of it.

import { z } from "zod";

import { event, personal, service } from "../../src/index.ts";

const cents = z.int().transform((euros) => euros * 100);
const Address = personal(z.object({ street: z.string().describe("The street.") }).meta({ id: "Address" }));

const Paid = event(
  "shop.paid",
  z.object({
    id: z.uuid().describe("The order."),
    keep_days: z.int().nullable().default(30).describe("Null for ever."),
    amount: cents.describe("In euros."),
    currency: z
      .string()
      .regex(/^[a-z]{3}$/i)
      .describe("The currency."),
    size: z.enum(["small", "large"]).describe("The size."),
    stops: z.array(Address).max(8).describe("The stops."),
    changed: Address.partial().describe("The changes."),
  }),
  { key: "id", description: "An order was paid." },
);

export const mesh = service("shop");
mesh.cron("pay", "@daily", { publishes: [Paid] }, () => undefined);
mesh.saga("bill", z.object({ fee: cents.prefault(2) })).on(Paid, {}, () => undefined);
