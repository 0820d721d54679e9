// Keeps the asynchronous contexts of a batch's handlers apart.

import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";

import { Incoming } from "../http/incoming.ts";

/** Runs `work` in a copy of the current context, so that its `enterWith` does not reach the caller. */
export function inOwnContext<Result>(work: () => Result): Result {
  return new AsyncResource("sagamesh.handler").runInAsyncScope(work);
}

/**
 * Whether the current context may hold an object that handlers can change. Middleware often makes one for each HTTP
 * request, to note a user or a tenant in it. A list is one request, so all its handlers would get the same object.
 */
export function hasMutableStore(): boolean {
  canListStores ??= findsKnownStore();
  return !canListStores || currentStores().some(isMutable);
}

let canListStores: boolean | undefined;

/** Node.js has no API for this. It keeps the stores on each resource: one by one up to version 22, and then in a map. */
export function currentStores(): unknown[] {
  const resource = new AsyncResource("sagamesh.stores");
  return Object.getOwnPropertySymbols(resource).flatMap((key) => {
    const value: unknown = Reflect.get(resource, key);
    if (key.description === "kResourceStore") return [value];
    return key.description === "context_frame" && value ? [...(value as Map<unknown, unknown>).values()] : [];
  });
}

/** Checks that `currentStores` works on this runtime. */
function findsKnownStore(): boolean {
  const storage = new AsyncLocalStorage<symbol>();
  const known = Symbol();
  const isFound = storage.run(known, () => currentStores().includes(known));
  storage.disable();
  return isFound;
}

function isMutable(store: unknown): boolean {
  if (typeof store !== "object" || store === null || store === Incoming.current()) return false;
  // `node:test` stores the running test, which is an asynchronous resource and no data of the application.
  if (store instanceof AsyncResource) return false;
  // The methods of OpenTelemetry's context return a changed copy.
  return !("getValue" in store && "setValue" in store && "deleteValue" in store);
}
