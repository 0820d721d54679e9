// The things that ordinary handlers do, from which differential.test.ts composes its handlers.

import { z } from "zod";

import { event, Problem, Reject, RetryAfter, type Tx } from "../src/index.ts";
import type { Orm } from "./orms.ts";

export const Noted = event("noted", z.object({ id: z.string(), what: z.string() }), { key: "id" });

export const TABLES = `
  create table note (id text, what text, place serial, xid text default pg_current_xact_id());
  create table invoice as select (n % 3)::text as tenant, n as cents from generate_series(1, 9) as n;
  alter table invoice enable row level security, force row level security;
  create policy own on invoice using (tenant = current_setting('app.tenant', true))`;

/** The handler in which a habit runs. */
export interface Scene {
  readonly orm: Orm<unknown>;
  readonly tx: Tx<unknown, typeof Noted>;
  readonly id: string;
  readonly index: number;
  readonly attempt: number;
  /** The number of an advisory lock that another transaction holds until `othersDone`. */
  readonly lock: number;
  /** Resolves once every other member has its answer. So a member that holds up the others hangs the test. */
  readonly othersDone: Promise<unknown>;
}

export type Habit = (scene: Scene) => unknown;

const run = ({ orm, tx }: Scene, text: string) => orm.statement(tx.db, text);
const insert = ({ id }: Scene, value: string) => `insert into note values ('${id}', ${value})`;
const locking = ({ lock }: Scene) => `1 from pg_advisory_xact_lock(${lock})`;

/** Writes a row with the value of an SQL expression. */
export const note = (scene: Scene, value: string) => run(scene, insert(scene, value));

async function tryInSavepoint(scene: Scene, text: string): Promise<void> {
  const { orm, tx, id } = scene;
  try {
    await orm.savepoint(tx.db, async (db) => {
      tx.publish(Noted, { id, what: "accepted" });
      await orm.statement(db, text);
    });
  } catch {
    await note(scene, "'refused'");
  }
}

function tryInBlock(scene: Scene, query: string) {
  return run(scene, `do $$ begin perform ${query}; exception when others then ${insert(scene, "'refused'")}; end $$`);
}

/** Habits with which a handler can share a transaction. */
export const HARMLESS: Record<string, Habit> = {
  publishes: ({ tx, id }) => tx.publish(Noted, { id, what: `in ${tx.context.region}` }),
  "sets a context": ({ tx, index }) => tx.setContext("region", `r${index}`),
  "releases a savepoint": (scene) => tryInSavepoint(scene, insert(scene, "'saved'")),
  "catches an error in a savepoint": (scene) => tryInSavepoint(scene, "select 1 / 0"),
  "catches an error in PL/pgSQL": (scene) => tryInBlock(scene, "1 / 0"),
  "sets its tenant": (scene) => run(scene, `set local app.tenant = '${scene.index % 3}'`),
  "reads under row security": (scene) => note(scene, "(select sum(cents) from invoice)"),
};

/** Habits that end a batch. */
export const TROUBLESOME: Record<string, Habit> = {
  "waits for a lock in a savepoint": (scene) => tryInSavepoint(scene, `select ${locking(scene)}`),
  "waits for a lock in PL/pgSQL": (scene) => tryInBlock(scene, locking(scene)),
  async "is slow in SQL"(scene) {
    await run(scene, "set local lock_timeout = 0");
    await run(scene, `select ${locking(scene)}`);
  },
  "is slow in the program": ({ othersDone }) => othersDone,
  "swallows an error": (scene) => run(scene, "select 1 / 0").then(Boolean, Boolean),
  "fails once": ({ attempt }) => attempt > 1 || Promise.reject(new Error("not yet")),
  "asks to wait": () => Promise.reject(new RetryAfter("5s")),
  rejects: () => Promise.reject(new Reject("no such address")),
  "has a problem": () => Promise.reject(Problem.conflict("sold out")),
};
