// Finds the application's hooks on transactions, with which work has to run alone.
//
// A hook may set a tenant when a transaction begins, or act when it ends. A batch would run it once for all handlers.

import { processWide } from "../copies.ts";
import type { Pool } from "./driver.ts";

/** Maps an adapter's `transaction` to a check for hooks on its pool or its ORM. */
export const hookChecks = processWide("hookChecks", new WeakMap<object, () => boolean>());

/** Maps each method that the library has put on a pool to the method that it wraps. */
export const wrappedMethods = new WeakMap<object, object>();

const ownListeners = new WeakSet<object>();

/** A function `transaction` that the application has written is itself a hook. */
export function hasHooks(database: { transaction: object }): boolean {
  return hookChecks.get(database.transaction)?.() ?? true;
}

/** Fails a batch before it takes a connection, so that no hook runs for it. */
export function refuseHooks(database: { transaction: object }): void {
  if (hasHooks(database)) throw new Error("the adapter, its ORM or its pool may have a hook on transactions");
}

/** Marks a listener of a pool as the library's own. */
export function ownListener<Listener extends object>(listener: Listener): Listener {
  ownListeners.add(listener);
  return listener;
}

/** Whether the application's code runs when a connection is taken from the pool or given back. */
export function hasCheckoutHooks(pool: Pool): boolean {
  const listeners = [...pool.listeners("acquire"), ...pool.listeners("release")];
  return listeners.some((listener) => !ownListeners.has(listener)) || isOverridden(pool, "connect");
}

/** Whether a subclass, an assignment or a proxy has replaced the method that the object's base class defines. */
export function isOverridden(object: object, method: string): boolean {
  let original: object | undefined;
  // Prisma's proxies hide their prototypes, but not their constructor.
  for (let prototype = object.constructor?.prototype; prototype; prototype = Object.getPrototypeOf(prototype)) {
    original = prototype[method] ?? original;
  }
  return !original || unwrap(Reflect.get(object, method)) !== unwrap(original);
}

function unwrap(method: object): object {
  const wrapped = wrappedMethods.get(method);
  return wrapped ? unwrap(wrapped) : method;
}
