// The saga as a Restate service. Requests go to the server's ingress; the server invokes this process and journals each step.
import { createServer } from "node:http2";
import { createEndpointHandler, service } from "@restatedev/restate-sdk";
import { setting, steps } from "./steps.js";

/**
 * @param {import("@restatedev/restate-sdk").Context} context
 * @param {import("./steps.js").Order} order
 * @returns {Promise<void>}
 */
async function run(context, order) {
  for (const step of steps) {
    await context.run(step.name, () => step.run(order));
  }
}

// A plain service is Restate's cheapest kind: a workflow or a virtual object would also keep state and a lock for each key.
const saga = service({ name: "saga", handlers: { run } });
createServer(createEndpointHandler({ services: [saga] })).listen(Number(setting("PORT")), "127.0.0.1");
