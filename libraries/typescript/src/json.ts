// Copies JSON, and parses it with Zod types.

import type { z } from "zod";

import { Reject } from "./errors.ts";

export function isObject(value: unknown): value is Record<PropertyKey, unknown> {
  return typeof value === "object" && value !== null;
}

/** A copy that has passed through JSON. */
export function toJson(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value) ?? "null");
}

/** The built-in kind of a value, such as `Date` or `Map`. Unlike `instanceof`, this holds across realms. */
export function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

/** As `toJson`, for a value without a type. It refuses what JSON would turn into `null` or `{}`. */
export function toExactJson(value: unknown, what: string): unknown {
  const text = JSON.stringify(value, (name, field: unknown) => {
    const kind = typeof field === "number" && !Number.isFinite(field) ? "number that is not finite" : kindOf(field);
    if (!["number that is not finite", "BigInt", "Map", "Set", "Promise"].includes(kind)) return field;
    throw new TypeError(`${what} has a ${kind}${name && ` in \`${name}\``}, which JSON lacks: convert it first`);
  });
  return text === undefined ? undefined : JSON.parse(text);
}

/** A UUID in lower case, and any other text as it is. */
export function lowerUuid(text: string): string {
  return /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(text) ? text.toLowerCase() : text;
}

/** Where and why a value does not fit its type. */
export interface FieldError {
  /** The field's path, such as `lines[0].quantity`. */
  field: string;
  detail: string;
}

export function fieldAt(path: readonly PropertyKey[]): string {
  const field = path.map((part) => (typeof part === "number" ? `[${part}]` : `.${String(part)}`)).join("");
  return field.replace(/^\./, "");
}

export function fieldErrors(error: z.ZodError): FieldError[] {
  return error.issues.map(({ path, message }) => ({ field: fieldAt(path) || "body", detail: message }));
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
