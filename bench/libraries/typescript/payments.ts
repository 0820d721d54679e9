// Charges the customer.

import * as sagamesh from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

import { OrderPaid, OrderPlaced } from "./events.ts";
import { HAS_STEPS, statement } from "./lean.ts";

const CHARGE = statement("charge");

const service = sagamesh.service("payments", { db: postgres });

if (HAS_STEPS) {
  service
    .saga("payment", z.object({ charged: z.boolean().default(false) }), { endsWhen: ({ charged }) => charged })
    .onWithTx(OrderPlaced, { publishes: [OrderPaid] }, async (state, tx, order) => {
      await tx.db.query(CHARGE, [order.order_id, order.customer_id, order.total]);
      tx.publish(OrderPaid, order);
      state.charged = true;
    });
} else {
  service.subscriber("charge", OrderPlaced, { publishes: [OrderPaid] }, async (tx, order) => {
    await tx.db.query(CHARGE, [order.order_id, order.customer_id, order.total]);
    tx.publish(OrderPaid, order);
  });
}

await service.main();
