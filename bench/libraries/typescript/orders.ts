// Places and confirms orders.

import * as sagamesh from "sagamesh";
import { Reply } from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

import { OrderPaid, OrderPlaced, StockReserved } from "./events.ts";
import { HAS_STEPS, statement } from "./lean.ts";

const PLACE = statement("place");
const CONFIRM = statement("confirm");

const Line = z.object({ sku: z.string(), quantity: z.int(), unit_price: z.int() });
const NewOrder = z.object({ customer_id: z.guid(), currency: z.string(), lines: z.tuple([Line]) });

const service = sagamesh.service("orders", { db: postgres });

const placing = { publishes: [OrderPlaced], batch: 128 };
service.operation("POST /orders", NewOrder, placing, async (tx, { customer_id, currency, lines }) => {
  const [{ sku, quantity, unit_price }] = lines;
  const placed = { order_id: tx.deriveId("order"), customer_id, total: quantity * unit_price, sku, quantity };
  await tx.db.query(PLACE, [placed.order_id, customer_id, currency, placed.total, JSON.stringify(lines)]);
  tx.publish(OrderPlaced, placed);
  return Reply.accepted(placed);
});

// The operation of `bench overload`.
service.operation("POST /orders/wait", z.object({ seconds: z.number() }), {}, async (tx, { seconds }) => {
  await tx.db.query("select pg_sleep($1)", [seconds]);
});

if (HAS_STEPS) {
  const State = z.object({ paid: z.boolean().default(false), reserved: z.boolean().default(false) });
  service
    .saga("order", State, { endsWhen: ({ paid, reserved }) => paid && reserved })
    .on(OrderPaid, {}, (state) => {
      state.paid = true;
    })
    .onWithTx(StockReserved, {}, async (state, tx, { order_id }) => {
      await tx.db.query(CONFIRM, [order_id]);
      state.reserved = true;
    });
} else {
  service.subscriber("confirm", StockReserved, {}, async (tx, { order_id }) => {
    await tx.db.query(CONFIRM, [order_id]);
  });
}

await service.main();
