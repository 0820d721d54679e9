// Finds the types that a Zod type is made of.

import { z } from "zod";

export type Type = z.core.$ZodType;

/** A type inside another, and the names of the fields that lead to it. */
export interface Part {
  readonly type: Type;
  readonly path: readonly string[];
}

export function definitionOf(type: Type): z.core.$ZodTypes["_zod"]["def"] {
  return (type as z.core.$ZodTypes)._zod.def;
}

export function fieldsOf(type: Type): [string, Type][] {
  const definition = definitionOf(type);
  return definition.type === "object" ? Object.entries(definition.shape) : [];
}

/** The types that `type` wraps, such as the items of a list, the options of a union or both sides of a pipe. */
export function innerTypes(type: Type): Type[] {
  if (type instanceof z.core.$ZodLazy) return [type._zod.innerType];
  return Object.values(type._zod.def)
    .flat()
    .filter((value) => value instanceof z.core.$ZodType);
}

/** `root` and every type inside it. Each appears once for each name of its field, which ends a recursion. */
export function partsOf(root: Type): Part[] {
  const parts: Part[] = [{ type: root, path: [] }];
  const add = (type: Type, path: readonly string[]) => {
    if (!parts.some((part) => part.type === type && part.path.at(-1) === path.at(-1))) parts.push({ type, path });
  };
  for (const { type, path } of parts) {
    for (const inner of innerTypes(type)) add(inner, path);
    for (const [name, field] of fieldsOf(type)) add(field, [...path, name]);
  }
  return parts;
}

/** The formats and patterns of a string, whether it is declared as `z.uuid()` or as `z.string().uuid()`. */
export function formatsOf(type: Type): { format?: string; pattern?: RegExp }[] {
  return [type, ...(type._zod.def.checks ?? [])].map((check) => check._zod.def as { format?: string });
}
