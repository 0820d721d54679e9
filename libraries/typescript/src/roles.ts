// Finds the marks of a service's events and the routes of its publishers.

import { publishedVersions, qualifiedName, typeOf, type AnyEvent } from "./event.ts";
import type { Registry } from "./registry.ts";

/** The events that the service publishes or declares. Subscribing to an offered event of its own declares that too. */
export function ownEvents<Db>(registry: Registry<Db>): AnyEvent[] {
  const { service, subscribers, steps, operations, crons, publishers, drafts } = registry;
  const consumers = [...subscribers.values(), ...steps.values()];
  const emitters = [...consumers, ...operations.values(), ...crons.values(), ...publishers];
  const declared = [...emitters.flatMap((emitter) => emitter.publishes), ...drafts];
  const names = new Set(declared.map((event) => qualifiedName(event, service)));
  const isOnlyOffered = (event: AnyEvent) => {
    const name = qualifiedName(event, service);
    return event.options.offered === true && name.startsWith(`${service}.`) && !names.has(name);
  };
  return [...declared, ...consumers.map(({ event }) => event).filter(isOnlyOffered)];
}

/** The newest version of each of the service's events, whose marks count for all versions. */
function newestEvents<Db>(registry: Registry<Db>): AnyEvent[] {
  const oldestFirst = ownEvents(registry).sort((a, b) => a.major - b.major);
  return [...new Map(oldestFirst.map((event) => [qualifiedName(event, registry.service), event])).values()];
}

/** The events that an operator may publish. */
export function offeredEvents<Db>(registry: Registry<Db>): AnyEvent[] {
  return newestEvents(registry).filter((event) => event.options.offered);
}

/** The table `roles` of the description. It is left out if it would be empty. */
export function describeRoles<Db>(registry: Registry<Db>): object | undefined {
  const { service, publishers } = registry;
  const marked = (mark: "rests" | "afterEnd") =>
    newestEvents(registry)
      .filter((event) => event.options[mark])
      .map((event) => typeOf(event, service));
  const roles = {
    rests: marked("rests"),
    after_end: marked("afterEnd"),
    offered: offeredEvents(registry).map((event) => describeOffer(event, service)),
    routes: Object.fromEntries(publishers.flatMap(({ name, options: { route } }) => (route ? [[name, route]] : []))),
  };
  const present = Object.entries(roles).filter(([, listed]) => Object.keys(listed).length > 0);
  return present.length > 0 ? Object.fromEntries(present) : undefined;
}

function describeOffer(event: AnyEvent, service: string): object {
  const { key, revision = 1 } = event.options;
  const older = publishedVersions(event).slice(0, -1);
  return { event: typeOf(event, service), key, revision, older_majors: older.map(({ major }) => major) };
}
