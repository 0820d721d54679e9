// Runs an ORM's transaction on a connection that is in a transaction already.
//
// Neither Drizzle nor Prisma can be given a connection. Both take one from their pool, so the pool hands out the lent
// one instead. The same wrapper of the pool decides what a handler gets from it.

import { AsyncLocalStorage } from "node:async_hooks";

import { Interruption } from "../failure.ts";
import { poolRefusal, running, type RunningHandler } from "../running.ts";
import { overlay, type Client, type Pool } from "./driver.ts";
import { wrappedMethods } from "./hooks.ts";
import { joinOf } from "./join.ts";
import { joinedClient } from "./joined-client.ts";
import { overflowPool } from "./overflow.ts";
import { sessionOf } from "./session.ts";

/** The statements with which an ORM begins and ends its transaction. */
const FRAME = /^(begin\b|set transaction isolation level |commit$|rollback$)/i;
const LEVEL = / isolation level (serializable|repeatable read|read committed|read uncommitted)\b/i;

export interface Loan {
  /** The ORM's pool. If it is not known, it becomes the first one that is asked for a connection. */
  pool?: Pool;
  /** It is removed when the ORM takes it. */
  client?: Client;
}

const loans = new AsyncLocalStorage<Loan>();
const lending = new WeakSet<object>();

/** Lets a pool, or a prototype of pools, hand out loans and guard its use in handlers. Elsewhere it works as before. */
export function allowLoans(pools: Pool): void {
  if (lending.has(pools)) return;
  lending.add(pools);
  const { connect } = pools;
  pools.connect = function (this: Pool, ...args) {
    const loan = loans.getStore();
    if (loan && args.length === 0 && (loan.pool ??= this) === this && loan.client) {
      const { client } = loan;
      loan.client = undefined;
      return Promise.resolve(client);
    }
    const { handler, outsideDepth = 0 } = running.getStore() ?? {};
    if (!handler || sessionOf(handler.db)?.pool !== this) return connect.apply(this, args);
    // The socket of a new connection would keep the handler's context, and run other users' callbacks in it.
    const take = (pool: Pool) => running.run(undefined, () => connect.call(pool));
    const connecting =
      outsideDepth > 0 ? take(overflowPool(this, handler.hasEnded ? 0 : outsideDepth)) : connectIn(handler, () => take(this));
    const [report] = args;
    if (typeof report !== "function") return connecting;
    connecting.then(
      (client) => process.nextTick(report, undefined, client, client.release),
      (error: unknown) => process.nextTick(report, error, undefined, () => undefined),
    );
    return undefined as never;
  };
  wrappedMethods.set(pools.connect, connect);
}

/** The first pool with this prototype from which `use` takes a connection. */
export async function poolUsedBy(prototype: Pool, use: () => Promise<unknown>): Promise<Pool | undefined> {
  allowLoans(prototype);
  const loan: Loan = {};
  await loans.run(loan, use);
  return loan.pool;
}

/** Gives the connection for code in a handler's context. `take` gives an ordinary one. */
async function connectIn(handler: RunningHandler, take: () => Promise<Client>): Promise<Client> {
  const session = sessionOf(handler.db);
  const join = joinOf(session);
  // A joined transaction that is open at the handler's end goes on, together with the work inside it.
  if (join && (!handler.hasEnded || join.root.innermost() !== join.root)) return joinedClient(join);
  if (!handler.hasEnded) throw poolRefusal(handler);
  // Work that the handler has left behind must not miss its rows.
  await session?.ended;
  return take();
}

/** Runs `work` in the ORM's `transaction`, whose own begin and commit are not sent. */
export function borrow<Db, Result>(
  loan: Loan,
  client: Client,
  transaction: (work: (db: Db) => Promise<Result>) => Promise<Result>,
  work: (db: Db) => Promise<Result>,
  onLevel?: (level: string) => void,
): Promise<Result> {
  let isWorking = false;
  const query = (...args: unknown[]) => {
    const { text = String(args[0]) } = args[0] as { text?: string };
    if (isWorking || !FRAME.test(text)) return client.query(...args);
    const level = LEVEL.exec(text)?.[1];
    if (level) onLevel?.(level);
    return Promise.resolve({ rows: [], fields: [] });
  };
  loan.client = overlay(client, { query });
  return loans.run(loan, transaction, async (db: Db) => {
    if (loan.client) throw new Interruption("the ORM has begun its transaction outside of its pool of node-postgres");
    isWorking = true;
    try {
      return await work(db);
    } finally {
      isWorking = false;
    }
  });
}
