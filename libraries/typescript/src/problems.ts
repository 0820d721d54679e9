// Tries the types of a service on made-up values, so that `meshctl sync` can refuse one that cannot work.

import type { z } from "zod";

import { consumedVersions } from "./event.ts";
import { fieldAt, toJson } from "./json.ts";
import { definitionOf, fieldsOf, formatsOf, partsOf, type Type } from "./parts.ts";
import type { Registry } from "./registry.ts";
import { choices, inlined, variants, type Schema } from "./samples.ts";
import { inputSchema, isPersonal, personalFields, USE_JSON } from "./schema.ts";
import { Altered, toBody, toResult, toStored } from "./stored.ts";

/** A fault of a type. With `advice`, the type works for the usual values, and `sync` only warns. */
export interface TypeProblem {
  field: string;
  detail: string;
  advice?: true;
}

/** Writes the JSON for an input that the type accepts, or throws `Altered`. */
type Write = (input: unknown) => unknown;

/** The places at which a type refuses a value. The user's own checks may throw on a made-up one. */
function refusalsOf(type: z.ZodType, value: unknown): PropertyKey[][] {
  try {
    return type.safeParse(toJson(value)).error?.issues.map(({ path }) => path) ?? [];
  } catch {
    return [[]];
  }
}

/** Changes the schema's first value, one place at a time, for as long as the type objects less. */
function search(type: z.ZodType, schema: Schema): unknown {
  // An object's own checks run only once its fields are valid, so a refusal weighs more the deeper it is.
  const weight = (value: unknown) => refusalsOf(type, value).reduce((sum, path) => sum + 1 + path.length, 0);
  let [best] = choices(schema);
  for (let least = weight(best); least > 0; least = weight(best)) {
    const better = [...variants(schema, best)].find((value) => weight(value) < least);
    if (better === undefined) break;
    best = better;
  }
  return best;
}

/** Writes values that the type accepts. Gives the JSON of the first, and a problem for each field that is altered. */
function tryType(type: z.ZodType, write: Write): { sample?: unknown; problems: TypeProblem[] } {
  const problems = new Map<string, TypeProblem>();
  const lacking = (field: string, kind: string) => {
    const detail = `is of the type ${kind}, which JSON lacks: ${USE_JSON}`;
    if (["bigint", "date", "map", "set"].includes(kind)) problems.set(field, { field, detail });
  };
  const schema = inlined(inputSchema(type, lacking));
  const first = search(type, schema);
  const [refused] = refusalsOf(type, first);
  if (refused && problems.size === 0) {
    const detail = "accepts no made-up value, so the type was not tried: give it .meta({ examples: [...] })";
    return { problems: [{ field: fieldAt(refused), detail, advice: true }] };
  }
  const accepted = [first, ...variants(schema, first)].filter((value) => refusalsOf(type, value).length === 0);
  const [sample] = accepted.map((value) => {
    try {
      return write(toJson(value));
    } catch (error) {
      if (error instanceof Altered && !problems.has(error.field)) {
        problems.set(error.field, { field: error.field, detail: error.detail });
      }
      return undefined;
    }
  });
  return { sample, problems: [...problems.values()] };
}

/** A contract's pattern has no flags. */
function patternProblems(type: Type, field: string): TypeProblem[] {
  // Each flag, and the characters whose meaning it changes.
  const flags = Object.entries({ i: /./, m: /[$^]/, s: /\./ });
  return formatsOf(type).flatMap(({ format, pattern }) => {
    // The contract names this format, and leaves its pattern out.
    if (!pattern || format === "email") return [];
    const remedy = "spell it out, as in [a-zA-Z]";
    return flags
      .filter(([flag, changed]) => pattern.flags.includes(flag) && changed.test(pattern.source))
      .map(([flag]) => ({ field, detail: `has a pattern with the flag ${flag}, which a contract lacks: ${remedy}` }));
  });
}

/** An event has one way to say that a field has no value. */
function nullishProblems(type: Type, path: readonly string[]): TypeProblem[] {
  const detail = "may be null or missing, and a null arrives as missing: choose .nullable() or .optional()";
  return fieldsOf(type).flatMap(([name, field]) => {
    const layers = [];
    for (let layer = definitionOf(field); "innerType" in layer; layer = definitionOf(layer.innerType)) {
      layers.push(layer.type);
    }
    const isNullish = layers.length === 2 && layers.includes("optional") && layers.includes("nullable");
    return isNullish ? [{ field: [...path, name].join("."), detail, advice: true as const }] : [];
  });
}

/** A body that an event's type accepts, and the type's problems. */
export function tryEvent(type: z.ZodObject): { sample?: unknown; problems?: TypeProblem[] } {
  const { sample, problems } = tryType(type, (input) => toBody(type, type.parse(input), ""));
  for (const { type: part, path } of partsOf(type)) {
    problems.push(...patternProblems(part, path.join(".")), ...nullishProblems(part, path));
  }
  return { sample, problems: problems.length > 0 ? problems : undefined };
}

/** Tools mask personal data by the name of its field. */
function unnamedMark(type: z.ZodType): TypeProblem[] {
  const detail = "is personal, and has no field by whose name tools could mask it: put it into an object";
  return isPersonal(type) && personalFields(type).length === 0 ? [{ field: "", detail }] : [];
}

/** The problems of the types that are no events, and the personal fields of the events that the service consumes. */
export function describeTypes<Db>(registry: Registry<Db>): { problems?: unknown[]; personal?: string[] } {
  const of = (part: string, found: TypeProblem[]) => found.map((problem) => ({ of: part, ...problem }));
  const problems = [
    ...[...registry.sagas.values()].flatMap(({ name, schema }) =>
      of(`sagas.${name}`, tryType(schema, (input) => toStored(schema, schema.parse(input), "")).problems),
    ),
    ...[...registry.subscribers.values()].flatMap(({ name, recorded }) => {
      if (!recorded) return [];
      const { problems } = tryType(recorded.result, (input) => toResult(recorded.result, input, ""));
      return of(`subscribers.${name}`, [...problems, ...unnamedMark(recorded.result)]);
    }),
    ...[...registry.operations.values()].flatMap(({ name, body }) => of(`operations.${name}`, unnamedMark(body))),
  ];
  const consumed = [...registry.subscribers.values(), ...registry.steps.values()].flatMap(({ event }) =>
    consumedVersions(event),
  );
  const personal = [...new Set(consumed.flatMap(({ schema }) => personalFields(schema)))];
  return { ...(problems.length > 0 && { problems }), ...(personal.length > 0 && { personal }) };
}
