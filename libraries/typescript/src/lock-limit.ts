// Limits how long the requests of one operation wait for a lock. `libraries/queue-cases.json` tests this rule.

import { limit } from "./deadline.ts";
import { serverError } from "./failure.ts";

const USUAL_MS = 2000;
/** With the usual limit, a few requests a second for one locked row would hold every connection. */
const BRIEF_MS = 100;
/** The brief limit applies for this long after a timeout. */
const BRIEF_FOR_MS = 2000;

export function isLockTimeout(error: unknown): boolean {
  return serverError(error)?.code === "55P03";
}

/** An SQL expression that sets the limit until the transaction ends. */
export function setLockTimeout(milliseconds: number): string {
  return `set_config('lock_timeout', '${milliseconds}', true)`;
}

export class LockLimit {
  #briefUntil = -Infinity;

  /** The `lock_timeout` of a request that begins now. */
  milliseconds(): number {
    return limit(performance.now() < this.#briefUntil ? BRIEF_MS : USUAL_MS);
  }

  noteTimeout(): void {
    this.#briefUntil = performance.now() + BRIEF_FOR_MS;
  }
}
