// Reports a handler's error, without secrets and personal values.

import { messageOf } from "./errors.ts";
import { reasonOf, serverError } from "./failure.ts";
import { isObject } from "./json.ts";
import { forLog } from "./redaction.ts";

const CAUSES_MAX = 3;

const states = new WeakMap<object, unknown>();

/** Notes the stored state that a step has locked, since its error may quote it. */
export function noteState(error: unknown, state: unknown): void {
  if (isObject(error)) states.set(error, state);
}

export function notedState(error: unknown): unknown {
  return isObject(error) ? states.get(error) : undefined;
}

/** The frames of an error's stack, each as `at …`. */
export function framesOf({ stack, message }: Record<string, unknown>): string[] {
  if (typeof stack !== "string") return [];
  return stack.replace(`: ${String(message)}`, "").match(/(?<=^ +)at .*/gm) ?? [];
}

/**
 * A copy of an error for the log, with only its name, code, redacted message, stack and cause. A driver or an HTTP
 * client keeps the refused row or the whole request in other properties, which a logger would print.
 */
export function copyForLog(error: unknown, given: unknown, key?: string, depth = 0): unknown {
  // The messages of Drizzle and Prisma quote the statement's values.
  const isOfOrm = isObject(error) && ("params" in error || "clientVersion" in error);
  const message = forLog(isOfOrm ? reasonOf(error) : messageOf(error), given, key);
  if (!isObject(error)) return message;
  const hasCause = error.cause !== undefined && depth < CAUSES_MAX;
  const copy = new Error(message, hasCause ? { cause: copyForLog(error.cause, given, key, depth + 1) } : {});
  if (typeof error.name === "string") Object.defineProperty(copy, "name", { value: error.name });
  copy.stack = [`${copy.name}: ${message}`, ...framesOf(error)].join("\n    ");
  const code = serverError(error)?.code ?? error.code;
  return typeof code === "string" ? Object.assign(copy, { code }) : copy;
}
