// Makes up values for a JSON Schema, with which a type is tried.
//
// `libraries/sample-cases.json` holds it to the values of the Python library and of `meshctl sync`.

import { isObject } from "./json.ts";

export interface Schema {
  $defs?: Record<string, Schema>;
  anyOf?: Schema[];
  oneOf?: Schema[];
  type?: string | string[];
  examples?: unknown[];
  const?: unknown;
  enum?: unknown[];
  format?: string;
  pattern?: string;
  minLength?: number;
  maxLength?: number;
  minimum?: number;
  maximum?: number;
  exclusiveMinimum?: number;
  exclusiveMaximum?: number;
  multipleOf?: number;
  items?: Schema;
  prefixItems?: Schema[];
  minItems?: number;
  properties?: Record<string, Schema>;
  required?: string[];
  additionalProperties?: Schema;
  propertyNames?: Schema;
}

const NUMBERS = [2, 12, 0, 1000, -3];
const TEXTS = ["example", "EUR", "EXAMPLE", " Example ", "12", "12.50", "true", "someone@example.org", "ZXhhbXBsZQ=="];
const FORMATS: Record<string, string[]> = {
  uuid: ["01900000-0000-7000-8000-000000000001", "01900000-0000-4000-8000-000000000001"],
  "date-time": ["2026-01-31T09:30:00.123Z", "2126-01-31T09:30:00Z", "2026-01-31T09:30:00"],
  date: ["2026-01-31", "2126-01-31"],
  time: ["09:30:00Z", "09:30:00"],
  duration: ["PT1H"],
  email: ["someone@example.org"],
  uri: ["https://example.org/"],
  ipv4: ["192.0.2.1"],
  ipv6: ["2001:db8::1"],
};

/** A character, a class or an escape, and how often it repeats; or an anchor. */
const ATOM = /(\[(?:\\.|[^\]])*\]|\\[pP]\{[^}]*\}|\\.|[^^$])(?:([*?])|\+|\{(\d+)[^}]*\})?\??|[$^]/g;
/** A group without one inside it, its first alternative, and how often it repeats. */
const GROUP = /(?<!\\)\((\?[=!]|\?:|\?<\w+>)?((?:\\.|[^()|\\])*)(?:\\.|[^()\\])*\)(?:([*?])|\+|\{(\d+)[^}]*\})?/;

function matches(pattern: string, text: string): boolean {
  try {
    return new RegExp(pattern, /\\p\{/i.test(pattern) ? "u" : "").test(text);
  } catch {
    return false;
  }
}

/** A short text that is likely to match a pattern. */
function textFor(pattern: string): string {
  const repeated = (text: string, isOptional?: string, times = "1") => text.repeat(isOptional ? 0 : Number(times));
  let flat = `(${pattern})`;
  while (GROUP.test(flat)) {
    flat = flat.replace(GROUP, (_, kind = "", first: string, isOptional?: string, times?: string) =>
      /[=!]/.test(kind) ? "" : repeated(first, isOptional, times),
    );
  }
  return flat.replace(ATOM, (_, atom: string = "", isOptional?: string, times?: string) =>
    repeated([..."Aa1", ...atom, " "].find((letter) => matches(`^${atom}$`, letter)) ?? "", isOptional, times),
  );
}

function texts({ format = "", pattern = "", minLength = 1, maxLength = Infinity }: Schema): string[] {
  const all = [...(FORMATS[format] ?? TEXTS), textFor(pattern), "x".repeat(minLength)];
  return all.filter((text) => text && text.length >= minLength && text.length <= maxLength && matches(pattern, text));
}

function numbers(schema: Schema): number[] {
  const { exclusiveMinimum: above = -Infinity, exclusiveMaximum: below = Infinity, multipleOf } = schema;
  const step = multipleOf ?? Math.min(1, (below - above) / 2);
  const [least, most] = [schema.minimum ?? above + step, schema.maximum ?? below - step];
  const within = NUMBERS.map((number) => Math.min(Math.max(number, least), most));
  return multipleOf ? within.map((number) => Math.ceil(number / multipleOf) * multipleOf) : within;
}

function lists({ prefixItems, items = {}, minItems = 0 }: Schema): unknown[][] {
  if (prefixItems) return [prefixItems.map((item) => choices(item)[0])];
  const all = choices(items);
  const full = Array.from({ length: Math.max(minItems, 1) }, (_, index) => all[index % all.length]);
  return [...(all.length > 0 ? [full] : []), ...(minItems === 0 ? [[]] : [])];
}

function objects({ properties, required, additionalProperties = {}, propertyNames }: Schema): object[] {
  const filled = (names: unknown[]) =>
    Object.fromEntries(names.map((name) => [name, choices(properties?.[String(name)] ?? additionalProperties)[0]]));
  if (properties || required) return [filled(properties ? Object.keys(properties) : (required ?? []))];
  return [...choices({ type: "string", ...propertyNames }).map((name) => filled([name])), {}];
}

function branchesOf(schema: Schema): Schema[] {
  const branches = (schema.anyOf ?? schema.oneOf)?.flatMap(branchesOf);
  return branches ?? [schema.type].flat().map((type) => ({ ...schema, type }));
}

/** Some values for a schema, the most likely one first. */
export function choices(schema: Schema): unknown[] {
  const ofBranch = (branch: Schema): unknown[] => {
    if (branch.enum) return branch.enum;
    if ("const" in branch) return [branch.const];
    const makers = { string: texts, integer: numbers, number: numbers, array: lists, object: objects };
    const made = { ...makers, boolean: () => [true, false], null: () => [null] }[String(branch.type)];
    return made?.(branch) ?? ["example"];
  };
  const ofBranches = branchesOf(schema).flatMap((branch) => [...(branch.examples ?? []), ...ofBranch(branch)]);
  return [...new Set([...(schema.examples ?? []), ...ofBranches])];
}

/** Values that differ from `value` in one place. */
export function* variants(schema: Schema, value: unknown): Generator<unknown> {
  yield* choices(schema);
  const branches = branchesOf(schema).filter(({ type }) => type === "object" || type === "array");
  for (const branch of branches) {
    const { type, properties = {}, required = [], additionalProperties = {}, prefixItems = [], items = {} } = branch;
    // The value is of one branch of a union at most, and the others have to be tried too.
    for (const base of new Set([value, branches.length > 1 || !isObject(value) ? choices(branch)[0] : value])) {
      if (!isObject(base) || Array.isArray(base) !== (type === "array")) continue;
      // The first item of a list stands for the others.
      const count = type === "array" ? Math.max(prefixItems.length, 1) : Infinity;
      for (const [name, inner] of Object.entries(base).slice(0, count)) {
        const of = type === "array" ? (prefixItems[Number(name)] ?? items) : (properties[name] ?? additionalProperties);
        const changed = (to: unknown) => (Array.isArray(base) ? base.with(Number(name), to) : { ...base, [name]: to });
        for (const variant of variants(of, inner)) yield changed(variant);
        if (name in properties && !required.includes(name)) yield changed(undefined);
      }
    }
  }
}

/** A schema with each `$ref` replaced by its definition. Where a type would contain itself, no value fits. */
export function inlined(root: Schema): Schema {
  const inline = (node: unknown, open: string[]): unknown => {
    if (!isObject(node)) return node;
    if (Array.isArray(node)) return node.map((item) => inline(item, open));
    const { $ref, $defs: _, ...rest } = node;
    const own = Object.fromEntries(Object.entries(rest).map(([keyword, value]) => [keyword, inline(value, open)]));
    if (typeof $ref !== "string") return own;
    if (open.includes($ref)) return { anyOf: [] };
    return { ...(inline(root.$defs?.[$ref.replace("#/$defs/", "")] ?? root, [...open, $ref]) as Schema), ...own };
  };
  return inline(root, ["#"]) as Schema;
}
