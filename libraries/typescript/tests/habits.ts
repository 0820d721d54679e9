// The things that ordinary handlers do, from which differential.test.ts composes its handlers.

import { z } from "zod";

import { event, outsideTransaction, Problem, Reject, RetryAfter, type Tx } from "../src/index.ts";
import type { Orm } from "./orms.ts";

export const Noted = event("noted", z.object({ id: z.string(), what: z.string() }), { key: "id" });

export const TABLES = `
  create table note (id text, what text, place serial);
  create table invoice as select (n % 3)::text as tenant, n as cents from generate_series(1, 9) as n;
  alter table invoice enable row level security, force row level security;
  create policy own on invoice using (tenant = current_setting('app.tenant', true));
  create table parent (id text primary key);
  create table child (parent text references parent deferrable initially deferred);
  create table version (xid xid8 primary key)`;

/** Each defines a trigger function `hook` that could notice a batch. */
export const TRIGGERS = {
  "reads the id of its transaction": `
    create function hook() returns trigger language plpgsql as $$ begin
      insert into version values (pg_current_xact_id()) on conflict do nothing;
      new.what := concat(new.what, case when found then ', a new version' end);
      return new;
    end $$;
    create trigger hook before insert on note for each row execute function hook()`,
  "waits for the commit": `
    create function hook() returns trigger language plpgsql as $$ begin
      update note set what = concat(what, ', one of ', (select count(*) from note where id = new.id))
      where place = new.place;
      return null;
    end $$;
    create constraint trigger hook after insert on note initially deferred for each row execute function hook()`,
};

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
const addParent = ({ id }: Scene) => `insert into parent values ('${id}') on conflict do nothing`;
const addChild = ({ id }: Scene) => `insert into child values ('${id}')`;

async function inTurn(scene: Scene, ...texts: string[]): Promise<void> {
  for (const text of texts) await run(scene, text);
}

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
  "reads under row security": (scene) => note(scene, "(select sum(cents) from invoice)"),
  "reads in outsideTransaction": ({ orm }) => outsideTransaction(() => orm.statement(orm.client, "select 1")),
  "fills a deferred key in order": (scene) => inTurn(scene, addParent(scene), addChild(scene)),
};

/** Habits with which a handler runs alone from then on. */
export const UNSHAREABLE: Record<string, Habit> = {
  "catches an error in a savepoint": (scene) => tryInSavepoint(scene, "select 1 / 0"),
  "catches an error in PL/pgSQL": (scene) => tryInBlock(scene, "1 / 0"),
  "sets its tenant": (scene) => run(scene, "set local app.tenant = '0'"),
  "reads the id of its transaction": (scene) => note(scene, "(pg_current_xact_id() is null)::text"),
};

/** A later member of a batch could heal this violation before the commit. */
export const leaveOrphan: Habit = (scene) => run(scene, addChild(scene));
export const clearOrphans: Habit = (scene) => run(scene, "delete from child where parent not in (table parent)");

/** Habits that end a batch. */
export const TROUBLESOME: Record<string, Habit> = {
  "waits for a lock": (scene) => run(scene, `select ${locking(scene)}`),
  "waits for a lock in a savepoint": (scene) => tryInSavepoint(scene, `select ${locking(scene)}`),
  "fills a deferred key out of order": (scene) => inTurn(scene, addChild(scene), addParent(scene)),
  "is slow in SQL": (scene) => run(scene, "select 1 from pg_sleep(1.1)"),
  "is slow in the program": ({ othersDone }) => othersDone,
  "swallows an error": (scene) => run(scene, "select 1 / 0").then(Boolean, Boolean),
  "fails once": ({ attempt }) => attempt > 1 || Promise.reject(new Error("not yet")),
  "asks to wait": () => Promise.reject(new RetryAfter("5s")),
  rejects: () => Promise.reject(new Reject("no such address")),
  "has a problem": () => Promise.reject(Problem.conflict("sold out")),
};
