// The four steps of the order saga, shared by both orchestrators. Each is a single prepared statement, so it costs one round
// trip and one commit, and each is idempotent, because an orchestrator repeats a step whose result it has not recorded.
import pg from "pg";

/**
 * @typedef {{ sku: string, quantity: number, unit_price: number }} Line
 * @typedef {{ order_id: string, customer_id: string, currency: string, lines: [Line] }} Order
 * @typedef {{ name: string, run: (order: Order) => Promise<void> }} Step
 */

/**
 * @param {string} name
 * @returns {string}
 */
export function setting(name) {
  const value = process.env[name];
  if (value === undefined) throw new Error(`${name} is not set`);
  return value;
}

/**
 * Connections are never closed, so that no phase pays for opening one.
 * @param {string} connectionString
 * @param {number} max
 * @returns {pg.Pool}
 */
export function pool(connectionString, max) {
  return new pg.Pool({ connectionString, max, idleTimeoutMillis: 0 });
}

/** As many as a service of the shop has. */
const CONNECTIONS = 16;
const orders = pool(setting("DATABASE_ORDERS"), CONNECTIONS);
const payments = pool(setting("DATABASE_PAYMENTS"), CONNECTIONS);
const inventory = pool(setting("DATABASE_INVENTORY"), CONNECTIONS);

/** @type {(order: Order) => number} */
const total = ({ lines: [line] }) => line.quantity * line.unit_price;

/** @type {(order: Order) => Promise<void>} */
async function place(order) {
  await orders.query({
    name: "place",
    text: `insert into orders (order_id, customer_id, currency, total, lines) values ($1, $2, $3, $4, $5)
           on conflict (order_id) do nothing`,
    values: [order.order_id, order.customer_id, order.currency, total(order), JSON.stringify(order.lines)],
  });
}

/** @type {(order: Order) => Promise<void>} */
async function charge(order) {
  await payments.query({
    name: "charge",
    text: `with charged as (
             insert into payment (order_id, customer_id, amount) values ($1, $2, $3) on conflict (order_id) do nothing returning 1
           )
           update account set balance = balance - $3 where customer_id = $2 and exists (select from charged)`,
    values: [order.order_id, order.customer_id, total(order)],
  });
}

/** @type {(order: Order) => Promise<void>} */
async function reserve({ order_id, lines: [line] }) {
  await inventory.query({
    name: "reserve",
    text: `with reserved as (
             insert into reservation (order_id, sku, quantity) values ($1, $2, $3) on conflict (order_id) do nothing returning 1
           )
           update stock set reserved = reserved + $3 where sku = $2 and exists (select from reserved)`,
    values: [order_id, line.sku, line.quantity],
  });
}

/** @type {(order: Order) => Promise<void>} */
async function confirm(order) {
  await orders.query({
    name: "confirm",
    text: "update orders set status = 'confirmed' where order_id = $1 and status = 'pending'",
    values: [order.order_id],
  });
}

/** @type {Step[]} */
export const steps = [place, charge, reserve, confirm].map((run) => ({ name: run.name, run }));
