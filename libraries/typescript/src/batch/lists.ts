// Answers the sidecar's lists of deliveries and steps. A list never decides a failure: its members then come alone.

import { Busy, Outage } from "../failure.ts";
import { json, type Response } from "../http/message.ts";
import { hasMutableStore } from "./context.ts";
import { noteAlone } from "./run.ts";

/** Gives the response of `run`, or one after which the sidecar posts each member alone and counts no attempt. */
export async function answerList(name: string, run: () => Promise<Response>): Promise<Response> {
  try {
    if (!hasMutableStore()) return await run();
    noteAlone(name, "the handlers would share an object in an AsyncLocalStorage");
  } catch (error) {
    if (error instanceof Outage || error instanceof Busy) throw error;
    noteAlone(name, error);
  }
  return json(200, { handler_ms: [] });
}
