// Writes the description from which `meshctl sync` generates the contracts and the sidecar's configuration.

import { describeEvents } from "./contract.ts";
import type { Emitter } from "./effects.ts";
import { consumedVersions, publishedVersions, qualifiedName, typeOf, type AnyEvent } from "./event.ts";
import { describeFlow } from "./flow.ts";
import { toJson } from "./json.ts";
import { describeTypes } from "./problems.ts";
import { describeRequests } from "./publisher.ts";
import type { Registry } from "./registry.ts";
import { describeRoles, ownEvents } from "./roles.ts";
import { inputSchema, jsonSchema, personalFields } from "./schema.ts";
import type { StateType } from "./state.ts";
import { describeOptions, type CycleOptions, type Subscriber } from "./subscriber.ts";
import { VERSION } from "./version.ts";

const PROTOCOL = 1;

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
  return {
    ...describeConsumer(subscriber),
    mode: subscriber.mode,
    ...describeOptions(subscriber),
    personal: subscriber.recorded && personalFields(subscriber.recorded.result),
  };
}

function describeState({ name, version, options, schema }: StateType) {
  const upcasts = Object.keys(options.upcasts ?? {}).map(Number);
  // `describeTypes` reports the parts that JSON lacks.
  return { saga: name, version, upcasts, schema: inputSchema(schema, () => undefined) };
}

export function describe<Db>(registry: Registry<Db>): unknown {
  const { service, publishers, flows } = registry;
  const subscribers = [...registry.subscribers.values()];
  const steps = [...registry.steps.values()];
  const operations = [...registry.operations.values()];
  const crons = [...registry.crons.values()];
  const own = ownEvents(registry);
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
    library: VERSION,
    service,
    events: describeEvents(own, service),
    subscribers: subscribers.map(describeSubscriber),
    sagas: [...registry.sagas.values()].map(({ name, version, schema, steps }) => ({
      name,
      version,
      // A state's field is also personal if it is named like a personal field of a consumed event.
      personal: [...new Set([schema, ...steps.map(({ event }) => event.schema)].flatMap(personalFields))],
      steps: steps.map((step) => ({
        ...describeConsumer(step),
        key: step.key,
        batch: step.batch === 1 ? undefined : step.batch,
        transaction: step.hasTransaction || undefined,
      })),
    })),
    states: registry.sagas.size > 0 ? [...registry.sagas.values()].map(describeState) : undefined,
    operations: operations.map((operation) => ({
      name: operation.name,
      route: operation.route,
      publishes: publishes(operation),
      recorded: operation.options.recorded ?? true,
      only_publishes: operation.options.onlyPublishes ?? false,
      ...operation.secrets(),
    })),
    crons: crons.map((cron) => ({
      name: cron.name,
      schedule: cron.schedule,
      time_zone: cron.timeZone,
      latest_only: cron.latestOnly ? true : undefined,
      publishes: publishes(cron),
    })),
    publishers: Object.fromEntries(publishers.map((publisher) => [publisher.name, publishes(publisher)])),
    requests: describeRequests(registry),
    tables: registry.tables.length > 0 ? registry.tables : undefined,
    flows: flows.map((flow) => describeFlow(flow, service)),
    roles: describeRoles(registry),
    ...describeTypes(registry),
  });
}
