// Turns a Zod type into JSON Schema, and finds its personal fields.

import { z } from "zod";

import { definitionOf, fieldsOf, formatsOf, partsOf, type Type } from "./parts.ts";

const PERSONAL = "x-personal";
/** Marks a field of a personal object, so that it stays personal when it is spread or merged into another. */
const OF_PERSONAL = "x-of-personal";

const NO_JSON = [
  "bigint",
  "custom",
  "date",
  "function",
  "map",
  "nan",
  "set",
  "symbol",
  "transform",
  "undefined",
  "void",
];
export const USE_JSON =
  "use JSON's types, such as z.iso.datetime() for a time and z.int() for an amount, or a z.codec()";

/** A copy of `type` with more in its definition. Unlike metadata, that passes to derived types such as `.partial()`. */
function extended<Given extends Type>(type: Given, more: object): Given {
  const descriptors = { ...Object.getOwnPropertyDescriptors(type._zod.def), ...Object.getOwnPropertyDescriptors(more) };
  return z.core.clone(type, Object.defineProperties({}, descriptors) as Given["_zod"]["def"], { parent: true });
}

/**
 * Marks a field as personal data, which tools mask, captures pseudonymise and `meshctl erase` finds.
 *
 * You can use it in an event, a saga's state, a call's result and an operation's body. The mark passes to derived
 * types, such as `.partial()`.
 */
export function personal<Given extends z.ZodType>(type: Given): Given {
  if (definitionOf(type).type !== "object") return extended(type, { [PERSONAL]: true });
  let shape: Record<string, Type> | undefined;
  return extended(type, {
    [PERSONAL]: true,
    // The fields of a recursive type cannot be read while it is being declared.
    get shape() {
      shape ??= Object.fromEntries(fieldsOf(type).map(([name, it]) => [name, extended(it, { [OF_PERSONAL]: true })]));
      return shape;
    },
  });
}

function hasMark(type: Type): boolean {
  return PERSONAL in type._zod.def || z.globalRegistry.get(type)?.[PERSONAL] === true;
}

/** `type` and the types that it wraps, without those of its fields. */
function layersOf(type: Type): Type[] {
  return partsOf(type).flatMap((part) => (part.path.length === 0 ? [part.type] : []));
}

/** Whether the type as a whole is marked. */
export function isPersonal(type: Type): boolean {
  return layersOf(type).some(hasMark);
}

/** The names of the personal fields, at any depth. A personal type that is in no field has them in its own fields. */
export function personalFields(root: Type): string[] {
  const names = partsOf(root).flatMap(({ type, path }) => {
    if (hasMark(type) && path.length > 0) return path.slice(-1);
    const isOfPersonal = (field: Type) => layersOf(field).some((layer) => OF_PERSONAL in layer._zod.def);
    const inherited = fieldsOf(type).filter(([, field]) => isOfPersonal(field));
    const fields = hasMark(type) && inherited.length === 0 ? layersOf(type).flatMap(fieldsOf) : inherited;
    return fields.map(([name]) => name);
  });
  return [...new Set(names)].sort();
}

/** The schema of the JSON that `type` accepts. `lacking` gets each part of it that JSON does not have. */
export function inputSchema(type: Type, lacking: (field: string, kind: string) => void): Record<string, unknown> {
  return z.toJSONSchema(type, {
    io: "input",
    unrepresentable: "any",
    override({ zodSchema, jsonSchema, path }) {
      const definition = definitionOf(zodSchema);
      if (definition.type === "date" && definition.coerce) {
        Object.assign(jsonSchema, { type: "string", format: "date-time" });
      } else if (NO_JSON.includes(definition.type)) {
        lacking(path.filter((_, index) => path[index - 1] === "properties").join("."), definition.type);
      } else if (definition.type === "string") {
        keepPatterns(zodSchema, jsonSchema);
      }
    },
  });
}

/** Zod spells the flag `i` out since version 4.7, but a released contract must not change with the version of Zod. */
function keepPatterns(type: Type, schema: z.core.JSONSchema.BaseSchema): void {
  const patterns = new Set(formatsOf(type).flatMap(({ pattern }) => pattern ?? []));
  const places = schema.allOf ?? [schema];
  if (places.length !== patterns.size) return;
  [...patterns].forEach(({ ignoreCase, source }, index) => {
    if (ignoreCase) Object.assign(places[index] ?? {}, { pattern: source });
  });
}

/** The schema of an event. */
export function jsonSchema(type: z.ZodType, what: string): Record<string, unknown> {
  return inputSchema(type, (field, kind) => {
    throw new TypeError(`${what}: \`${field}\` is of the type ${kind}, which JSON lacks: ${USE_JSON}`);
  });
}
