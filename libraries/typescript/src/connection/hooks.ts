// Finds the application's hooks on transactions, with which work has to run alone.
//
// A hook may set a tenant when a transaction begins, or act when it ends. A batch would run it once for all handlers.

import { processWide } from "../copies.ts";
import type { Pool } from "./driver.ts";

/** Names a hook, for the log. It is null while the hooks cannot be known yet, and undefined if there is none. */
export type Hook = string | null | undefined;

/** Maps an adapter's `transaction` to a search for hooks on its pool or its ORM. */
export const hookFinders: WeakMap<object, () => Hook> = processWide("hookFinders", new WeakMap());

/** Runs a handler between the ORM's own begin and commit. */
export type Frame = <Result>(handle: () => Result | Promise<Result>) => Promise<Result>;

/** The frame of a lent `db`, if its ORM has hooks that belong to the handler. */
export const handlerFrames: WeakMap<object, Frame> = processWide("handlerFrames", new WeakMap());

/** Maps each method that the library has put on a pool to the method that it wraps. */
export const wrappedMethods: WeakMap<object, object> = processWide("wrappedMethods", new WeakMap());

const ownListeners = processWide("ownListeners", new WeakSet<object>());

/** A function `transaction` that the application has written is itself a hook. */
export function findHook(database: { transaction: object }): Hook {
  const find = hookFinders.get(database.transaction);
  return find ? find() : "the library does not begin the adapter's transactions itself";
}

/** Marks a listener of a pool as the library's own. */
export function ownListener<Listener extends object>(listener: Listener): Listener {
  ownListeners.add(listener);
  return listener;
}

/** Finds code of the application that gets a connection when it is taken from the pool or given back. */
export function findCheckoutHook(pool: Pool): Hook {
  if (isOverridden(pool, "connect")) return "the pool's `connect` is replaced";
  const isHook = (listener: object) => !ownListeners.has(listener) && takesArguments(listener);
  const event = ["acquire", "release"].find((name) => pool.listeners(name).some(isHook));
  return event && `a listener of the pool's \`${event}\` takes the connection`;
}

/**
 * A listener without arguments, such as a gauge of the pool, cannot act on the connection. Only its source shows that:
 * `length` is also 0 for a rest parameter, a default value and `arguments`.
 */
function takesArguments(listener: object): boolean {
  const source = Function.prototype.toString.call(listener);
  return !/^[\w$\s]*\(\s*\)/.test(source) || /\barguments\b|\[native code\]/.test(source);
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
