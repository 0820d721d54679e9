// The four steps of the order saga. Each is a single prepared statement, so it costs one round
// trip and one commit, and each is idempotent, because an orchestrator repeats a step whose result it has not recorded.
import { readFileSync } from "node:fs";
import pg from "pg";

/**
 * @typedef {{ sku: string, quantity: number, unit_price: number }} Line
 * @typedef {{ order_id: string, customer_id: string, currency: string, lines: [Line] }} Order
 * @typedef {{ name: string, service: string, run: (order: Order) => Promise<void> }} Step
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

/** As many as a service of the mesh has. */
const CONNECTIONS = 16;

/** @type {Map<string, pg.Pool>} */
const pools = new Map();

/**
 * The pool of a service's database. Connections are never closed, so that no phase pays for opening one.
 * @param {string} service
 * @returns {pg.Pool}
 */
function poolOf(service) {
  let pool = pools.get(service);
  if (!pool) {
    const connectionString = setting(`DATABASE_${service.toUpperCase()}`);
    pool = new pg.Pool({ connectionString, max: CONNECTIONS, idleTimeoutMillis: 0 });
    pools.set(service, pool);
  }
  return pool;
}

/** @type {(order: Order) => number} */
const total = ({ lines: [line] }) => line.quantity * line.unit_price;

/**
 * @param {string} name
 * @param {string} service
 * @param {(order: Order) => (string | number)[]} values
 * @returns {Step}
 */
function step(name, service, values) {
  const text = readFileSync(new URL(`statements/${name}.sql`, import.meta.url), "utf8");
  return {
    name,
    service,
    run: async (order) => {
      await poolOf(service).query({ name, text, values: values(order) });
    },
  };
}

export const steps = [
  step("place", "orders", (order) => [order.order_id, order.customer_id, order.currency, total(order), JSON.stringify(order.lines)]),
  step("charge", "payments", (order) => [order.order_id, order.customer_id, total(order)]),
  step("reserve", "inventory", ({ order_id, lines: [line] }) => [order_id, line.sku, line.quantity]),
  step("confirm", "orders", (order) => [order.order_id]),
];
