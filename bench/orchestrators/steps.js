// The four steps of the order saga. Each is a single prepared statement, so it costs one round
// trip and one commit, and each is idempotent, because an orchestrator repeats a step whose result it has not recorded.
import { readFileSync } from "node:fs";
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
function pool(connectionString, max) {
  return new pg.Pool({ connectionString, max, idleTimeoutMillis: 0 });
}

/** As many as a service of the mesh has. */
const CONNECTIONS = 16;
const orders = pool(setting("DATABASE_ORDERS"), CONNECTIONS);
const payments = pool(setting("DATABASE_PAYMENTS"), CONNECTIONS);
const inventory = pool(setting("DATABASE_INVENTORY"), CONNECTIONS);

/** @type {(order: Order) => number} */
const total = ({ lines: [line] }) => line.quantity * line.unit_price;

/**
 * @param {string} name
 * @param {pg.Pool} database
 * @param {(order: Order) => (string | number)[]} values
 * @returns {Step}
 */
function step(name, database, values) {
  const text = readFileSync(new URL(`statements/${name}.sql`, import.meta.url), "utf8");
  return {
    name,
    run: async (order) => {
      await database.query({ name, text, values: values(order) });
    },
  };
}

export const steps = [
  step("place", orders, (order) => [order.order_id, order.customer_id, order.currency, total(order), JSON.stringify(order.lines)]),
  step("charge", payments, (order) => [order.order_id, order.customer_id, total(order)]),
  step("reserve", inventory, ({ order_id, lines: [line] }) => [order_id, line.sku, line.quantity]),
  step("confirm", orders, (order) => [order.order_id]),
];
