// Writes a value as JSON that its type reads back equal, or refuses it.

import { z } from "zod";

import { Reject } from "./errors.ts";
import { explain, fieldAt, fit, isObject, kindOf, toJson } from "./json.ts";
import { definitionOf, fieldsOf, innerTypes, type Type } from "./parts.ts";

type Path = PropertyKey[];
type Change = (type: Type, value: unknown) => unknown;

const CONVERT =
  "a transform runs again when the value is read, so convert in the handler or with z.codec(), and use JSON's types";

/** A value would not read back equal. */
export class Altered extends Reject {
  readonly field: string;
  readonly detail: string;

  constructor(what: string, path: Path, detail: string) {
    super();
    this.field = fieldAt(path);
    this.detail = detail;
    this.message = `${what}${this.field && `: \`${this.field}\``} ${detail}`;
  }
}

/** How a value travels: `write` makes the last changes to its JSON, and `read` parses that as a reader does. */
interface Form {
  write(json: unknown): unknown;
  read(json: unknown): z.ZodSafeParseResult<unknown>;
}

function entriesOf(value: object): [string | number, unknown][] {
  return Array.isArray(value) ? [...value.entries()] : Object.entries(value);
}

/** The inside of a `Date`, a `Set`, a `Join` and the like. */
function contentsOf(value: Record<PropertyKey, unknown>): unknown {
  if (typeof value.toJSON === "function") return value.toJSON();
  return Symbol.iterator in value ? [...(value as unknown as Iterable<unknown>)] : value;
}

/** Refuses the first part of `written` that differs in `read`. A field that was left out may gain its default. */
function compare(written: unknown, read: unknown, what: string, path: Path = []): void {
  if (written === read || (written == null && read == null)) return;
  if (typeof written === "function" && typeof read === "function") return;
  if (written == null) {
    throw new Altered(what, path, `needs ${written} as its default, or none: ${written} reads back as the default`);
  }
  if (read === undefined) throw new Altered(what, path, "would be dropped: add it to the type, with a type of JSON");
  if (isObject(written) && isObject(read) && kindOf(written) === kindOf(read)) {
    const [before, after] = [contentsOf(written), contentsOf(read)];
    if (before === after) return;
    if (isObject(before) && isObject(after) && (!Array.isArray(before) || before.length === after.length)) {
      for (const [name, value] of entriesOf(before)) {
        if (value !== after[name]) compare(value, after[name], what, [...path, name]);
      }
      return;
    }
  }
  throw new Altered(what, path, `would read back as another value: ${CONVERT}`);
}

/** As `toJson`. It leaves a BigInt out, so that the comparison can name its field. */
function jsonOf(value: unknown): unknown {
  try {
    // A replacer takes several times as long, so it is used only after a failure.
    return toJson(value);
  } catch {
    return JSON.parse(JSON.stringify(value, (_, it: unknown) => (typeof it === "bigint" ? undefined : it)) ?? "null");
  }
}

/** A copy of `value` in which `change` has replaced the value of each type that is directly inside `type`. */
function mapInside(type: Type, value: unknown, change: Change): unknown {
  if (!isObject(value)) return value;
  const definition = definitionOf(type);
  const mapEntries = (typeAt: (name: string | number) => Type | null | undefined) => {
    const entries = entriesOf(value).map(([name, entry]) => {
      const inner = typeAt(name);
      return [name, inner ? change(inner, entry) : entry] as const;
    });
    return Array.isArray(value) ? entries.map(([, entry]) => entry) : Object.fromEntries(entries);
  };
  switch (definition.type) {
    case "object":
      return mapEntries((name) =>
        Object.hasOwn(definition.shape, name) ? definition.shape[name] : definition.catchall,
      );
    case "array":
      return mapEntries(() => definition.element);
    case "tuple":
      return mapEntries((index) => definition.items[Number(index)] ?? definition.rest);
    case "record":
      return mapEntries(() => definition.valueType);
    case "union":
      for (const option of definition.options) {
        const copy = change(option, value);
        if ([value, copy].some((it) => z.safeParse(option, jsonOf(it)).success)) return copy;
      }
      return value;
    case "pipe":
      return change(definitionOf(definition.in).type === "transform" ? definition.out : definition.in, value);
    default:
      return innerTypes(type).reduce<unknown>((copy, inner) => change(inner, copy), value);
  }
}

/** A value as its codecs write it. Zod cannot encode a type that also has a transform, so that is done in parts. */
function encoded(type: Type, value: unknown): unknown {
  try {
    return z.encode(type, value);
  } catch {
    return mapInside(type, isObject(value) ? contentsOf(value) : value, encoded);
  }
}

/**
 * The JSON of the first spelling that reads back as `value`. The value itself comes first, because earlier releases
 * have published that, and a redo compares bodies. The next spelling is the one that the type's codecs give.
 */
function store(type: Type, value: unknown, what: string, form: Form, ...others: (() => unknown)[]): unknown {
  let refusal: unknown;
  for (const spell of [() => value, () => encoded(type, value), ...others]) {
    try {
      const json = form.write(jsonOf(spell()));
      const { data, error } = form.read(json);
      const [issue] = error?.issues ?? [];
      if (issue) throw new Altered(what, issue.path, `would not fit its type as JSON (${issue.message}): ${CONVERT}`);
      compare(value, data, what);
      return json;
    } catch (error) {
      // An error of the user's own code may quote the value.
      refusal ??= error instanceof Altered ? error : new Altered(what, [], `cannot be read back: ${CONVERT}`);
    }
  }
  throw refusal;
}

/** The JSON of a saga's state. */
export function toStored(type: z.ZodType, value: unknown, what: string): unknown {
  return store(type, value, what, { write: (json) => json, read: (json) => type.safeParse(json) });
}

/** JSON has no `undefined`, so a call that returns nothing has the result null. */
function resultIn(type: z.ZodType, json: unknown): unknown {
  return json === null && !type.safeParse(null).success ? undefined : json;
}

/** The JSON of what a call has returned. Only its type reads it, so it may be stored as it was before a transform. */
export function toResult(type: z.ZodType, returned: unknown, what: string): unknown {
  const form: Form = { write: (json) => json, read: (json) => type.safeParse(resultIn(type, json)) };
  return store(type, fit(type, returned, what), what, form, () => returned);
}

export function fromResult(type: z.ZodType, json: unknown, what: string): unknown {
  return fit(type, resultIn(type, json), what);
}

/** A copy of `json` in which `change` has replaced each field that `type` declares. `undefined` removes one. */
function withFields(type: Type, json: unknown, change: Change): unknown {
  const inside = mapInside(type, json, (inner, value) => withFields(inner, value, change));
  const fields = fieldsOf(type);
  if (!isObject(inside) || fields.length === 0) return inside;
  const changed = { ...inside, ...Object.fromEntries(fields.map(([name, it]) => [name, change(it, inside[name])])) };
  return Object.fromEntries(Object.entries(changed).filter(([, value]) => value !== undefined));
}

/** Gives a missing field the null that it needs. A coercion is left alone, since it would make 0 or 1970 of that. */
const restoreNull: Change = (field, value) => {
  if (value !== undefined || "coerce" in field._zod.def) return value;
  return !z.safeParse(field, undefined).success && z.safeParse(field, null).success ? null : undefined;
};

function nullIn(json: unknown): Path | undefined {
  if (json === null) return [];
  for (const [name, value] of isObject(json) ? entriesOf(json) : []) {
    const path = nullIn(value);
    if (path) return [name, ...path];
  }
  return undefined;
}

function readBody(type: z.ZodObject, body: unknown): z.ZodSafeParseResult<Record<string, unknown>> {
  const result = type.safeParse(body);
  return result.success ? result : type.safeParse(withFields(type, body, restoreNull));
}

/** The body of an event, in which a field that is null is missing. */
export function toBody(type: z.ZodObject, value: unknown, what: string): Record<string, unknown> {
  const write = (json: unknown) => {
    if (!nullIn(json)) return json;
    const body = withFields(type, json, (_, field) => field ?? undefined);
    const path = nullIn(body);
    if (path) throw new Altered(what, path, "is null, which an event cannot hold in a list or a record: leave it out");
    return body;
  };
  return store(type, value, what, { write, read: (body) => readBody(type, body) }) as Record<string, unknown>;
}

/** Parses the body of an event, or rejects the delivery with a reason that begins with `what`. */
export function fromBody(type: z.ZodObject, body: unknown, what: string): Record<string, unknown> {
  const result = readBody(type, body);
  if (result.success) return result.data;
  throw new Reject(`${what} does not fit its type: ${explain(result.error)}`);
}
