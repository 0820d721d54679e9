// Knows in which joined transaction the current code runs.
//
// The statements alone do not show whether a second `begin` comes from inside the first transaction, and has to nest,
// or from another branch, and has to wait. So a transaction is recorded in the asynchronous context of its own code.

import { AsyncLocalStorage } from "node:async_hooks";

import { processWide } from "../copies.ts";
import { currentHandler } from "../running.ts";
import { wrappedMethods } from "./hooks.ts";
import { sessionOf } from "./session.ts";

/** The handler's transaction, or a savepoint in it. The work inside runs one piece at a time, in the order of arrival. */
export class Scope {
  readonly parent: Scope | undefined;
  /** Whether work can still enter. */
  isOpen = false;
  #last: Promise<unknown> = Promise.resolve();

  constructor(parent?: Scope) {
    this.parent = parent;
  }

  inTurn<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const result = this.#last.then(work);
    this.#last = result.catch(() => undefined);
    return result;
  }

  /** The innermost open scope in this one that the current code runs in, or else this one. */
  innermost(): Scope {
    let found: Scope | undefined;
    for (let scope = enteredScope(); scope; scope = scope.parent) {
      if (scope === this) return found ?? this;
      if (scope.isOpen) found ??= scope;
    }
    return this;
  }
}

interface Nesting {
  scope: Scope | undefined;
  /** An ORM sends its `begin` from a context that the application's code does not inherit. It then fills this one in. */
  awaitsBegin: boolean;
}

const nesting = processWide("nesting", new AsyncLocalStorage<Nesting>());

/** The joined transaction that the current code has entered last. It may have ended, or belong to another handler. */
export function enteredScope(): Scope | undefined {
  return nesting.getStore()?.scope;
}

/** Puts the code that follows a `begin` into its transaction. */
export function enterScope(scope: Scope): void {
  const current = nesting.getStore();
  if (current?.awaitsBegin) Object.assign(current, { scope, awaitsBegin: false });
  else nesting.enterWith({ scope, awaitsBegin: false });
}

/** Puts the rest of the calling function into the transaction that its ORM is about to begin. */
export function expectBegin(): void {
  nesting.enterWith({ scope: enteredScope(), awaitsBegin: true });
}

/** Makes the method of an ORM's class that runs a callback in a transaction run it in that transaction's scope. */
export function nestCallbacks(object: object, method: string): void {
  type Method = (...args: unknown[]) => unknown;
  // The client of Prisma 8 has no class.
  let owner = object.constructor === Object ? (object as Record<string, Method>) : undefined;
  // Prisma's proxies hide their prototypes, but not their constructor.
  for (let prototype = object.constructor?.prototype; prototype; prototype = Object.getPrototypeOf(prototype)) {
    if (Object.hasOwn(prototype, method)) owner = prototype;
  }
  const original = owner?.[method];
  if (!owner || !original || wrappedMethods.has(original)) return;
  const wrapper: Method = function (this: unknown, ...args) {
    if (!sessionOf(currentHandler()?.db)?.inTurn) return original.apply(this, args);
    const own: Nesting = { scope: enteredScope(), awaitsBegin: true };
    // A call on an open transaction makes a savepoint, and sends no `begin`.
    const noting = (callback: Method) => (db: unknown) => ((own.awaitsBegin = false), callback(db));
    const noted = args.map((argument) => (typeof argument === "function" ? noting(argument as Method) : argument));
    return nesting.run(own, () => original.apply(this, noted));
  };
  wrappedMethods.set(wrapper, original);
  owner[method] = wrapper;
}
