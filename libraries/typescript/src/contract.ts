// Describes the events that a service publishes, from which `meshctl sync` writes their contracts.

import { isDeepStrictEqual } from "node:util";

import { publishedVersions, qualifiedName, typeOf, type AnyEvent } from "./event.ts";
import { tryEvent } from "./problems.ts";
import { isPersonal, jsonSchema, personalFields } from "./schema.ts";

function describeEvent(event: AnyEvent, service: string) {
  const { key, revision = 1, description, undoneBy, ...roles } = event.options;
  const type = typeOf(event, service);
  const personal = personalFields(event.schema);
  if (isPersonal(event.schema.shape[key]))
    throw new TypeError(`${type}: the key \`${key}\` cannot be personal, since it is in every header`);
  const has = { ...roles, effect: undoneBy !== undefined };
  const outcome = (["entry", "effect", "failure", "undo", "end"] as const).filter((role) => has[role]);
  return {
    type,
    revision,
    key,
    outcome: outcome.length > 0 ? outcome : ["note"],
    undone_by: undoneBy && qualifiedName(undoneBy, service),
    personal,
    schema: { ...jsonSchema(event.schema, type), ...(description && { description }) },
    ...tryEvent(event.schema),
  };
}

export function describeEvents(events: AnyEvent[], service: string): { type: string }[] {
  const described = new Map<string, ReturnType<typeof describeEvent>>();
  for (const event of new Set(events.flatMap(publishedVersions))) {
    const description = describeEvent(event, service);
    const { type } = description;
    if (!isDeepStrictEqual(description, described.get(type) ?? description)) {
      throw new TypeError(`${type} is declared twice, in different ways: import one declaration everywhere`);
    }
    const twins = events.filter((other) => typeOf(other, service) === type);
    if (new Set(twins.map((twin) => publishedVersions(twin).length)).size > 1) {
      throw new TypeError(`${type} is published both with and without its downcast: export only the result of .from()`);
    }
    described.set(type, description);
  }
  return [...described.values()].sort((a, b) => (a.type < b.type ? -1 : 1));
}
