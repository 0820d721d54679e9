// The running mesh that the tests look at, and the little that differs between the two projects.
const { execFile } = require("node:child_process");
const { readFileSync } = require("node:fs");
const path = require("node:path");
const { promisify } = require("node:util");

/**
 * @typedef {object} Project
 * @property {() => Promise<string>} start Starts a flow that will complete, and returns its id.
 * @property {string[]} events The first events of that flow.
 * @property {string[]} lanes The services that publish them.
 * @property {string} worker A service without which it does not finish.
 * @property {string} reader The service that has the seeded dead letters.
 * @property {string} answer What that service publishes when the repaired one is redriven.
 * @property {string[]} sagas The headings of the saga states in a completed flow.
 */

/** @param {string} name */
function variable(name) {
  const value = process.env[name];
  if (!value) throw new Error(`${name} is not set: run these tests with cargo xtask system`);
  return value;
}

/**
 * @type {{
 *   nats: { url: string, operator_creds: string },
 *   observer: { http_url: string, database_url: string, nats_creds: string },
 *   services: Record<string, { http_url: string, pid: number }[]>,
 * }}
 */
const dev = JSON.parse(readFileSync(path.join(variable("MESH_STATE_DIR"), "dev.json"), "utf8"));

/** Runs meshctl in the project, and fails unless it exits with 0. @param {string[]} words */
async function meshctl(...words) {
  return (await promisify(execFile)(variable("MESHCTL"), words)).stdout;
}

/** @type {Record<string, Project>} */
const projects = {
  shop: {
    start: async () => JSON.parse((await promisify(execFile)(variable("SHOP"), ["order", "--json"])).stdout).order_id,
    events: ["OrderCreated", "PaymentProcessed", "InventoryReserved", "OrderConfirmed"],
    lanes: ["orders", "payments", "inventory"],
    worker: "inventory",
    reader: "payments",
    answer: "PaymentDeclined",
    sagas: [],
  },
  travel: {
    start: async () => {
      const body = JSON.stringify({ traveller: "Ada", flight: "XY100", seats: 1 });
      const request = { method: "POST", headers: { "content-type": "application/json" }, body };
      return (await (await fetch(`${dev.services.trips[0].http_url}/trips`, request)).json()).trip_id;
    },
    events: ["TripRequested", "FlightBooked"],
    lanes: ["trips", "flights"],
    worker: "flights",
    reader: "flights",
    answer: "FlightBooked",
    sagas: ["hotels/voucher ended", "trips/trip ended"],
  },
};

module.exports = { dev, meshctl, project: projects[variable("PROJECT")], variable };
