// Knows which handler the current code belongs to.

import { AsyncLocalStorage } from "node:async_hooks";

import { processWide } from "./copies.ts";

/** One run of a handler. */
export interface RunningHandler {
  readonly name: string;
  readonly db: unknown;
  /** Whether its function has returned or thrown. A timeout does not stop that function. */
  hasEnded: boolean;
}

/** A handler, or the block of a publisher. Whatever it has started sees this also after its end. */
export interface Running {
  readonly service: string;
  /** Its transaction, which is removed at the end. */
  open: { readonly db: unknown } | undefined;
  /** A publisher's block has one only if a handler has called it. */
  readonly handler: RunningHandler | undefined;
  /** How many calls of `outsideTransaction` lie between the handler and the current code. */
  readonly outsideDepth: number;
}

export const running: AsyncLocalStorage<Running | undefined> = processWide("running", new AsyncLocalStorage());

/** The handler that the current code belongs to, unless that code is in `outsideTransaction`. */
export function currentHandler(): RunningHandler | undefined {
  const current = running.getStore();
  return current?.outsideDepth === 0 ? current.handler : undefined;
}

/** The error for a handler that uses the adapter's pool or client without `joinPool`. */
export function poolRefusal({ name }: RunningHandler): Error {
  return new Error(
    `the handler ${name} uses the adapter's pool or client, which is outside its transaction: pass \`tx.db\`, ` +
      "give the handler the option `joinPool: true`, or use `outsideTransaction`",
  );
}

/**
 * Runs `work` apart from the handler's transaction. In it, your pool or client takes a second connection, whose commits
 * are its own. That connection comes from an overflow pool with the same size and settings, so it never waits for the
 * connections that handlers hold.
 *
 * Such a write stays when the handler fails, and is repeated when the handler runs again. It cannot see the handler's
 * rows, and waits for its locks. `tx.db` and a connection that you have taken before stay in the handler's transaction.
 */
export function outsideTransaction<Result>(work: () => Result | PromiseLike<Result>): Promise<Result> {
  const current = running.getStore();
  const outside = current && { ...current, open: undefined, outsideDepth: current.outsideDepth + 1 };
  // An ORM sends its statement only when it is awaited.
  return running.run(outside, async () => await work());
}
