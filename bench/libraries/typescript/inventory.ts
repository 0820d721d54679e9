// Reserves the product.

import { service } from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

import { OrderPaid, StockReserved } from "./events.ts";
import { HAS_STEPS, statement } from "./lean.ts";

const RESERVE = statement("reserve");

const mesh = service("inventory", { db: postgres });

if (HAS_STEPS) {
  mesh
    .saga("reservation", z.object({ reserved: z.boolean().default(false) }), { endsWhen: ({ reserved }) => reserved })
    .onWithTx(OrderPaid, { publishes: [StockReserved] }, async (state, tx, order) => {
      await tx.db.query(RESERVE, [order.order_id, order.sku, order.quantity]);
      tx.publish(StockReserved, order);
      state.reserved = true;
    });
} else {
  mesh.subscriber("reserve", OrderPaid, { publishes: [StockReserved] }, async (tx, order) => {
    await tx.db.query(RESERVE, [order.order_id, order.sku, order.quantity]);
    tx.publish(StockReserved, order);
  });
}

await mesh.main();
