// Answers the sidecar's lists of deliveries and steps. The members of a list that is rolled back come alone.

import { Busy, Outage } from "../failure.ts";
import { json, type Response } from "../http/message.ts";
import type { Registry } from "../registry.ts";
import { noteAlone, Unshareable, whyAlone } from "./alone.ts";
import { hasMutableStore } from "./context.ts";

const SHARED_STORE =
  "its handlers could share an object in an AsyncLocalStorage: " +
  'mount { only: "sidecar" } before the middleware that sets it';

/** Gives the response of `run`, or one after which the sidecar posts each member alone and counts no attempt. */
export async function answerList<Db>(
  registry: Registry<Db>,
  name: string,
  run: () => Promise<Response>,
): Promise<Response> {
  try {
    if (hasMutableStore()) throw new Unshareable(SHARED_STORE);
    if (!whyAlone(registry, name)) return await run();
  } catch (error) {
    if (error instanceof Outage || error instanceof Busy) throw error;
    noteAlone(registry, name, error);
  }
  return json(200, { handler_ms: [], runs_alone: whyAlone(registry, name) });
}
