// Turns a Zod type into JSON Schema, and finds its personal fields.

import { z } from "zod";

import { messageOf } from "./errors.ts";
import { isObject } from "./json.ts";

const PERSONAL = "x-personal";

/** Marks a field as personal data, which tools mask, captures pseudonymise and `meshctl erase` finds. */
export function personal<Type extends z.ZodType>(type: Type): Type {
  return type.meta({ [PERSONAL]: true });
}

/** The schema of the JSON that `type` accepts. */
export function jsonSchema(type: z.ZodType, what: string): Record<string, unknown> {
  try {
    return z.toJSONSchema(type, { io: "input", override: ({ jsonSchema }) => void delete jsonSchema[PERSONAL] });
  } catch (cause) {
    const remedy = "use JSON's types, such as z.iso.datetime() for a time and z.int() for an amount";
    throw new TypeError(`${what}: ${messageOf(cause)}: ${remedy}`, { cause });
  }
}

/** The names of the personal fields, at any depth. */
export function personalFields(type: z.ZodType): string[] {
  const root = z.toJSONSchema(type, { io: "input", unrepresentable: "any" });
  const [names, visited] = [new Set<string>(), new Set<string>()];
  const visit = (node: unknown, field: string | undefined): void => {
    if (!isObject(node)) return;
    if (node[PERSONAL] === true && field !== undefined) names.add(field);
    const { properties, $ref, $defs: _, ...rest } = node;
    if (typeof $ref === "string" && !visited.has(`${field} ${$ref}`)) {
      visited.add(`${field} ${$ref}`);
      visit(root.$defs?.[$ref.replace("#/$defs/", "")], field);
    }
    for (const [name, inner] of Object.entries(properties ?? {})) visit(inner, name);
    for (const inner of Object.values(rest)) visit(inner, field);
  };
  visit(root, undefined);
  return [...names].sort();
}
