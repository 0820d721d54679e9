// Writes the description from which `meshctl sync` generates the contracts and the sidecar's configuration.

import { isDeepStrictEqual } from "node:util";

import { spell } from "./duration.ts";
import type { Emitter } from "./effects.ts";
import { consumedVersions, publishedVersions, qualifiedName, typeOf, type AnyEvent } from "./event.ts";
import { describeFlow } from "./flow.ts";
import { toJson } from "./json.ts";
import type { Registry } from "./registry.ts";
import { jsonSchema, personalFields } from "./schema.ts";
import type { CycleOptions, Subscriber } from "./subscriber.ts";

const PROTOCOL = 1;

function describeEvent(event: AnyEvent, service: string) {
  const { key, revision = 1, description, undoneBy, ...roles } = event.options;
  const [type, personal] = [typeOf(event, service), personalFields(event.schema)];
  if (personal.includes(key))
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
  };
}

function describeEvents(events: AnyEvent[], service: string) {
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

/** The types that a part publishes, with the older versions. */
export function publishes({ publishes, service }: Emitter): string[] {
  return [...new Set(publishes.flatMap(publishedVersions).map((event) => typeOf(event, service)))];
}

function describeConsumer(consumer: Emitter & { event: AnyEvent; options: CycleOptions }) {
  const { name, event, service, options } = consumer;
  const type = typeOf(event, service);
  return {
    name,
    event: type,
    older_majors: consumedVersions(event)
      .slice(0, -1)
      .map(({ major }) => major),
    reads: jsonSchema(event.schema, type),
    publishes: publishes(consumer),
    at_most_per_key: options.atMostPerKey,
    recurring: options.recurring,
  };
}

function describeSubscriber<Db>(subscriber: Subscriber<Db>) {
  const { batch, attempts, concurrency, ...options } = subscriber.options;
  const [backoff, backoff_max, timeout] = [options.backoff, options.backoffMax, options.timeout].map((duration) =>
    duration === undefined ? undefined : spell(duration),
  );
  return {
    ...describeConsumer(subscriber),
    mode: subscriber.mode,
    batch,
    read_model: options.readModel,
    reset: options.reset && true,
    attempts,
    backoff,
    backoff_max,
    timeout,
    concurrency,
    fair_among: options.fairAmong,
    rate_for_each: options.rateForEach,
  };
}

export function describe<Db>(registry: Registry<Db>): unknown {
  const { service, publishers, drafts, flows } = registry;
  const [subscribers, steps] = [[...registry.subscribers.values()], [...registry.steps.values()]];
  const [operations, crons] = [[...registry.operations.values()], [...registry.crons.values()]];
  const own = [
    ...[...subscribers, ...steps, ...operations, ...crons, ...publishers].flatMap((part) => part.publishes),
    ...drafts,
  ];
  for (const { name, event } of [...subscribers, ...steps]) {
    if (
      !event.name.includes(".") &&
      !own.some((other) => qualifiedName(other, service) === qualifiedName(event, service))
    ) {
      throw new TypeError(
        `${name} consumes ${event.name}, which ${service} does not publish: name the event "SERVICE.${event.name}"`,
      );
    }
  }
  return toJson({
    protocol: PROTOCOL,
    service,
    events: describeEvents(own, service),
    subscribers: subscribers.map(describeSubscriber),
    sagas: [...registry.sagas.values()].map(({ name, version, schema, steps }) => ({
      name,
      version,
      personal: personalFields(schema),
      steps: steps.map((step) => ({ ...describeConsumer(step), key: step.key })),
    })),
    operations: operations.map((operation) => ({
      name: operation.name,
      route: operation.route,
      publishes: publishes(operation),
      recorded: operation.options.recorded ?? true,
      only_publishes: operation.options.onlyPublishes ?? false,
      personal: [operation.body, operation.options.path].flatMap((type) => (type ? personalFields(type) : [])),
    })),
    crons: crons.map((cron) => ({
      name: cron.name,
      schedule: cron.schedule,
      time_zone: cron.timeZone,
      publishes: publishes(cron),
    })),
    publishers: Object.fromEntries(publishers.map((publisher) => [publisher.name, publishes(publisher)])),
    flows: flows.map((flow) => describeFlow(flow, service)),
  });
}
