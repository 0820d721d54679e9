// The saga as a DBOS workflow, behind a minimal HTTP server. It starts in this process, since a queue would add polling.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { DBOS } from "@dbos-inc/dbos-sdk";
import { pool, setting, steps } from "./steps.js";

/** @typedef {import("./steps.js").Order} Order */

const checkpointed = steps.map(({ name, run }) => DBOS.registerStep(run, { name }));

/** @type {(order: Order) => Promise<void>} */
async function run(order) {
  for (const step of checkpointed) {
    await step(order);
  }
}

const saga = DBOS.registerWorkflow(run, { name: "saga" });

/**
 * Answers 202 as soon as the workflow is durable, as Restate's ingress does.
 * @param {import("node:http").IncomingMessage} request
 * @returns {Promise<number>} the status
 */
async function accept(request) {
  if (request.method !== "POST") return 200;
  try {
    const order = /** @type {Order} */ (await json(request));
    await DBOS.startWorkflow(saga, { workflowID: order.order_id })(order);
    return 202;
  } catch (error) {
    console.error(error);
    return 500;
  }
}

const systemDatabaseUrl = setting("DATABASE_DBOS");
DBOS.setConfig({
  name: "saga",
  systemDatabaseUrl,
  // Every step of every saga is checkpointed through this pool, so it is larger than those of the steps.
  systemDatabasePool: pool(systemDatabaseUrl, 32),
  logLevel: "error",
  enableOTLP: false,
  tracingEnabled: false,
});
await DBOS.launch();

const server = createServer(async (request, response) => {
  response.statusCode = await accept(request);
  response.end();
});
// The load generator keeps its connections between phases, and opens hundreds at once.
server.keepAliveTimeout = 0;
server.listen({ host: "127.0.0.1", port: Number(setting("PORT")), backlog: 1024 });
