// Starts the probe on the adapter and the web framework that PROBE_ADAPTER names.

import { context } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";

import { allowPatience } from "../../src/deadline.ts";

const programs: Record<string, () => Promise<unknown>> = {
  pg: () => import("./pg.ts"),
  prisma: () => import("./prisma.ts"),
  drizzle: () => import("./drizzle.ts"),
  typeorm: () => import("./typeorm.ts"),
};

allowPatience();
context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
const program = programs[process.env.PROBE_ADAPTER ?? ""];
if (!program) throw new Error(`set PROBE_ADAPTER to one of ${Object.keys(programs).join(", ")}`);
await program();
