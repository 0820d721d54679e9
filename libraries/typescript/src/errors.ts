// The errors with which a handler decides what becomes of its delivery.

import { brand } from "./copies.ts";
import { milliseconds, type Duration } from "./duration.ts";

/** Makes the delivery a dead letter at once. Throw it when another attempt cannot succeed; any other error is retried. */
export class Reject extends Error {
  override readonly name = "Reject";
}
brand(Reject, "Reject");

/** An event's key is invalid. In an operation, the value has most likely come from the client. */
export class BadKey extends Reject {
  readonly field: string;
  readonly detail = 'must be 1 to 128 visible ASCII characters without % and "';

  constructor(type: string, field: string) {
    super();
    this.field = field;
    this.message = `${type}: the key \`${field}\` ${this.detail}; key the event by a field that holds the id in hex, or its hash`;
  }
}
brand(BadKey, "BadKey");

/**
 * Has the delivery repeated after `delay`, without using an attempt, as when another system asks for a pause. Write the
 * delay like `"30s"` or `"1h"`. A number is milliseconds.
 */
export class RetryAfter extends Error {
  override readonly name = "RetryAfter";
  /** The delay, rounded up. */
  readonly seconds: number;

  constructor(delay: Duration, reason = "the handler asked to wait", options?: ErrorOptions) {
    super(reason, options);
    this.seconds = Math.max(1, Math.ceil(milliseconds(delay) / 1000));
  }
}
brand(RetryAfter, "RetryAfter");

export function messageOf(error: unknown): string {
  // A test runner's sandbox has another class `Error` than Node.js. A refused connection to two addresses has only a
  // code.
  const { message, code, name } = Object(error) as Record<string, unknown>;
  return String(typeof message === "string" ? message || code || name : error);
}
