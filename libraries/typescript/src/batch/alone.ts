// Says why work that may share transactions runs alone.

import { debuglog } from "node:util";

import { findHook } from "../connection/hooks.ts";
import { serverError } from "../failure.ts";

const debug = debuglog("sagamesh");

/** Refuses a batch for a reason that lasts until the program is changed. */
export class Unshareable extends Error {}

interface Logging {
  log(what: string, error: unknown): void;
}

/** The parts and reasons that each service has logged. */
const logged = new WeakMap<object, Set<string>>();

/** Why no batch may begin on an adapter. Ask before a connection is taken, so that no hook runs for the batch. */
export function hookRefusal(database: { transaction: object }): Error | undefined {
  const hook = findHook(database);
  if (hook === null) return new Error("the hooks of the adapter's pool are not known yet");
  return hook ? new Unshareable(hook) : undefined;
}

/** A member's own error may quote values. It is logged when that member runs alone. */
function kindOf(error: unknown): string {
  if (error instanceof Unshareable) return error.message;
  return serverError(error)?.code ?? (error instanceof Error ? error.name : typeof error);
}

/** Logs a lasting reason once. Any other is no fault of the program, so it shows only with `NODE_DEBUG=sagamesh`. */
export function noteAlone(service: Logging, name: string, cause: unknown): void {
  debug("the members of a batch of %s run alone: %s", name, kindOf(cause));
  if (!(cause instanceof Unshareable)) return;
  const [known, entry] = [logged.get(service) ?? new Set<string>(), `${name} ${cause.message}`];
  if (known.has(entry)) return;
  logged.set(service, known.add(entry));
  service.log(`${name} runs alone, in spite of its \`batch\`:`, cause.message);
}
