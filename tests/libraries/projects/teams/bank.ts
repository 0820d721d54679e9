// The service of the team `bank`.
import * as sagamesh from "sagamesh";
import { event } from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

import { ChargeUnneeded, Placed } from "./generated/events.ts";

const order = z.object({ id: z.uuid().describe("The order.") });
const Refunded = event("bank.refunded", order, { key: "id", description: "The money is returned.", undo: true });
const Charged = event("bank.charged", order, { key: "id", description: "The money is taken.", undoneBy: Refunded });

export const service = sagamesh.service("bank", { db: postgres });

service.subscriber("charge", Placed, { publishes: [Charged] }, (tx, { id }) => tx.publish(Charged, { id }));
service.subscriber("refund", ChargeUnneeded, { publishes: [Refunded] }, (tx, { id }) => tx.publish(Refunded, { id }));

if (sagamesh.isMain(import.meta)) await service.main();
