// Gives `outsideTransaction` connections of its own. Handlers that each wait for a second connection of their own pool
// would deadlock as soon as they fill it.

import { processWide } from "../copies.ts";
import type { Pool } from "./driver.ts";

const overflows = processWide("overflows", new WeakMap<Pool, Pool>());

/** The pool for code in `depth` nested calls of `outsideTransaction`, each of which may hold a connection. */
export function overflowPool(pool: Pool, depth: number): Pool {
  return depth === 0 ? pool : overflowPool(overflows.get(pool) ?? addOverflow(pool), depth - 1);
}

/** A pool, and the overflow pools that it has by now. */
export function withOverflows(pool: Pool): Pool[] {
  const overflow = overflows.get(pool);
  return overflow ? [pool, ...withOverflows(overflow)] : [pool];
}

/** The new pool inherits all but the connections, so the application's options, listeners and overrides apply to it. */
function addOverflow(pool: Pool): Pool {
  const overflow: Pool = Object.assign(Object.create(pool), { _clients: [], _idle: [], _pendingQueue: [] });
  const { end } = pool;
  pool.end = function (this: Pool, ...args) {
    if (this === pool && !pool.ending) overflow.end(() => undefined);
    return end.apply(this, args);
  };
  overflows.set(pool, overflow);
  return overflow;
}
