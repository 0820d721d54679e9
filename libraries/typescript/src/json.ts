// Moves values between Zod types and JSON.

import type { z } from "zod";

import { Reject } from "./errors.ts";

export function isObject(value: unknown): value is Record<PropertyKey, unknown> {
  return typeof value === "object" && value !== null;
}

/** A copy that has passed through JSON. */
export function toJson(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value) ?? "null");
}

/** As `toJson`, without the fields that are null: events hold no nulls. */
export function toBody(value: unknown): unknown {
  const text = JSON.stringify(value, function (this: unknown, _, field: unknown) {
    return field === null && !Array.isArray(this) ? undefined : field;
  });
  return JSON.parse(text);
}

/** Where and why a value does not fit its type. */
export interface FieldError {
  /** The field's path, such as `lines[0].quantity`. */
  field: string;
  detail: string;
}

export function fieldErrors(error: z.ZodError): FieldError[] {
  return error.issues.map(({ path, message }) => {
    const field = path.map((part) => (typeof part === "number" ? `[${part}]` : `.${String(part)}`)).join("");
    return { field: field.replace(/^\./, "") || "body", detail: message };
  });
}

export function explain(error: z.ZodError): string {
  return fieldErrors(error)
    .map(({ field, detail }) => `${field}: ${detail}`)
    .join("; ");
}

/** Parses a value, or rejects the delivery with a reason that begins with `what`. */
export function fit<Type extends z.ZodType>(type: Type, value: unknown, what: string): z.output<Type> {
  const result = type.safeParse(value);
  if (result.success) return result.data;
  throw new Reject(`${what} does not fit its type: ${explain(result.error)}`);
}

/** As `fit`, for an event's body, in which a `nullable()` field that was null is missing. */
export function fitBody<Type extends z.ZodType>(type: Type, body: unknown, what: string): z.output<Type> {
  const result = type.safeParse(body);
  if (result.success) return result.data;
  const filled = structuredClone(body);
  for (const { path } of result.error.issues) {
    const parent = path.slice(0, -1).reduce((value, part) => (isObject(value) ? value[part] : undefined), filled);
    const name = path.at(-1);
    if (isObject(parent) && typeof name === "string") parent[name] ??= null;
  }
  const again = type.safeParse(filled);
  if (again.success) return again.data;
  // The first error says "missing" where the second says "null", but it also has the fields that may be null.
  const failed = new Set(fieldErrors(again.error).map(({ field }) => field));
  const errors = fieldErrors(result.error).filter(({ field }) => failed.has(field));
  const reason = errors.map(({ field, detail }) => `${field}: ${detail}`).join("; ") || explain(again.error);
  throw new Reject(`${what} does not fit its type: ${reason}`);
}

/** The path of a field that `before` has, not as null, and that `after` lacks. */
export function droppedField(before: unknown, after: unknown): string | undefined {
  if (!isObject(before) || !isObject(after)) return undefined;
  for (const [name, value] of Object.entries(before)) {
    if (value !== null && !Object.hasOwn(after, name)) return name;
    const inner = droppedField(value, after[name]);
    if (inner !== undefined) return `${name}.${inner}`;
  }
  return undefined;
}
