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

/** For each service, why its parts run alone, by their names. A reason lasts as long as the process. */
const reasons = new WeakMap<Logging, Map<string, string>>();

export function whyAlone(service: Logging, name: string): string | undefined {
  return reasons.get(service)?.get(name);
}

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

/**
 * Keeps and logs a part's first lasting reason. Any other is no fault of the program, so it shows only with
 * `NODE_DEBUG=sagamesh`.
 */
export function noteAlone(service: Logging, name: string, cause: unknown): void {
  debug("the members of a batch of %s run alone: %s", name, kindOf(cause));
  if (!(cause instanceof Unshareable) || whyAlone(service, name)) return;
  const known = reasons.get(service) ?? new Map<string, string>();
  reasons.set(service, known.set(name, cause.message));
  service.log(`${name} runs alone from now on:`, cause.message);
}
