// Reserves the product.

import * as sagamesh from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

import { OrderPaid, StockReserved } from "./events.ts";
import { HAS_STEPS, statement } from "./lean.ts";

const RESERVE = statement("reserve");

const service = sagamesh.service("inventory", { db: postgres });

if (HAS_STEPS) {
  service
    .saga("reservation", z.object({ reserved: z.boolean().default(false) }), { endsWhen: ({ reserved }) => reserved })
    .onWithTx(OrderPaid, { publishes: [StockReserved] }, async (state, tx, order) => {
      await tx.db.query(RESERVE, [order.order_id, order.sku, order.quantity]);
      tx.publish(StockReserved, order);
      state.reserved = true;
    });
} else {
  service.subscriber("reserve", OrderPaid, { publishes: [StockReserved] }, async (tx, order) => {
    await tx.db.query(RESERVE, [order.order_id, order.sku, order.quantity]);
    tx.publish(StockReserved, order);
  });
}

await service.main();
