// The saga as a Restate service. Requests go to the server's ingress; the server invokes this process and journals each step.
//
// With `SERVICE`, this process is one of three. `orders` then calls the other two and waits, which is faster than having each
// service send the order on.
import { createServer } from "node:http2";
import { createEndpointHandler, serde, service } from "@restatedev/restate-sdk";
import { setting, steps } from "./steps.js";

/** @typedef {import("@restatedev/restate-sdk").Context} Context */
/** @typedef {import("./steps.js").Order} Order */

const own = process.env.SERVICE;

/**
 * @param {Context} context
 * @param {Order} order
 * @returns {Promise<void>}
 */
async function saga(context, order) {
  for (const step of steps) {
    if (own === undefined || own === step.service) {
      await context.run(step.name, () => step.run(order));
    } else {
      await context.genericCall({ service: step.service, method: "run", parameter: order, inputSerde: serde.json });
    }
  }
}

/**
 * @param {Context} context
 * @param {Order} order
 * @returns {Promise<void>}
 */
async function ownStep(context, order) {
  for (const step of steps.filter(({ service }) => service === own)) {
    await context.run(step.name, () => step.run(order));
  }
}

const isCalled = own !== undefined && own !== "orders";
// A plain service is Restate's cheapest kind: a workflow or a virtual object would also keep state and a lock for each key.
const served = service({ name: isCalled ? own : "saga", handlers: { run: isCalled ? ownStep : saga } });
createServer(createEndpointHandler({ services: [served] })).listen(Number(setting("PORT")), "127.0.0.1");
