// The three services of a small shop, of which SERVICE selects one. shop.py is the same in Python.
//
// The key of every event is its customer, so a key has many events in flight, for several subscribers.

import type { ClientBase } from "pg";
import { event, service } from "sagamesh";
import { postgres } from "sagamesh/pg";
import { z } from "zod";

const ADD = `insert into account (owner, balance) values ($1, $2)
             on conflict (owner) do update set balance = account.balance + excluded.balance`;
const SET = `insert into account (owner, balance) values ($1, $2)
             on conflict (owner) do update set balance = excluded.balance`;

const Order = z.object({
  order_id: z.int(),
  customer: z.string(),
  seller: z.string(),
  quantity: z.int(),
  total: z.int(),
});

const key = "customer";
const Placed = event("orders.placed", Order, { key, description: "A customer has ordered.", entry: true });
const Charged = event("payments.charged", Order, { key, description: "The customer has paid." });
const Sold = event("inventory.sold", Order, { key, description: "The seller has the money.", end: true });
const Refused = event("inventory.refused", Order, { key, description: "The order asks for too many items." });
const Refunded = event("payments.refunded", Order, { key, description: "The customer has the money back.", end: true });

const orders = service("orders", { db: postgres });
const payments = service("payments", { db: postgres });
const inventory = service("inventory", { db: postgres });

async function note(db: Pick<ClientBase, "query">, cause: string, order: z.infer<typeof Order>): Promise<void> {
  const insert = "insert into effect (cause, customer, order_id) values ($1, $2, $3)";
  await db.query(insert, [cause, order.customer, order.order_id]);
}

orders.operation("POST /orders", Order, { publishes: [Placed], batch: 128 }, async (tx, order) => {
  await note(tx.db, "request", order);
  await tx.db.query("insert into orders (order_id, status) values ($1, 'pending')", [order.order_id]);
  tx.publish(Placed, order);
});

orders.saga("customer", z.object({ spent: z.int().default(0) })).onWithTx(Sold, {}, async (state, tx, order) => {
  await note(tx.db, "sold", order);
  state.spent += order.total;
  await tx.db.query(SET, [order.customer, state.spent]);
  await tx.db.query("update orders set status = 'confirmed' where order_id = $1", [order.order_id]);
});

orders.subscriber("cancel", Refunded, {}, async (tx, order) => {
  await note(tx.db, "refunded", order);
  await tx.db.query("update orders set status = 'cancelled' where order_id = $1", [order.order_id]);
});

payments.subscriber("charge", Placed, { publishes: [Charged] }, async (tx, order) => {
  await note(tx.db, "placed", order);
  await tx.db.query(ADD, [order.customer, -order.total]);
  tx.publish(Charged, order);
});

payments.subscriber("refund", Refused, { publishes: [Refunded] }, async (tx, order) => {
  await note(tx.db, "refused", order);
  await tx.db.query(ADD, [order.customer, order.total]);
  tx.publish(Refunded, order);
});

// This handler takes any database error for a refusal, so a batch's wait for the seller's row must never reach it as one.
inventory.subscriber("sell", Charged, { publishes: [Sold, Refused] }, async (tx, order) => {
  await note(tx.db, "charged", order);
  let outcome: typeof Sold | typeof Refused = Sold;
  await tx.db.query("savepoint sale");
  try {
    await tx.db.query(ADD, [order.seller, order.total]);
    await tx.db.query("insert into sale (order_id, quantity) values ($1, $2)", [order.order_id, order.quantity]);
  } catch {
    await tx.db.query("rollback to savepoint sale");
    outcome = Refused;
  }
  await tx.db.query("release savepoint sale");
  tx.publish(outcome, order);
});

inventory.operation("POST /stock/{sku}/restocks", z.object({ quantity: z.int() }), {}, async (tx, body, { sku }) => {
  await tx.db.query("update stock set on_hand = on_hand + $1 where sku = $2", [body.quantity, sku]);
});

const selected = Object.entries({ orders, payments, inventory }).find(([name]) => name === process.env.SERVICE);
if (!selected) throw new Error("SERVICE must be orders, payments or inventory");
await selected[1].main();
