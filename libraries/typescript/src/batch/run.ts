// Runs the handlers of several deliveries or requests in one transaction, each as if that were its own.

import { sessionOf, type Session } from "../connection/session.ts";
import { call } from "../database.ts";
import { within } from "../deadline.ts";
import type { Effect, Emitter } from "../effects.ts";
import type { ReplyData } from "../reply.ts";
import type { Claim, Open } from "../tx.ts";
import { inOwnContext } from "./context.ts";
import { whyNotPlain } from "./plain.ts";
import { Room } from "./room.ts";

/**
 * The `lock_timeout` that `mesh.begin_batch` sets. A handler can catch its error in a subtransaction, even unseen in
 * PL/pgSQL, and would then act on an error that it never gets alone. Only a quicker handler has surely not met it.
 */
const LOCK_TIMEOUT_MS = 100;
/** A handler that takes this long ends its batch, so that the other members need not wait for it. */
const SLOW_MS = 1000;

/** A saga's state, which is locked until the commit. */
export interface Locked {
  key: string;
  state: unknown;
  version: number;
}

/** What a handler has done, as `mesh.apply_batch` takes it. */
export interface Outcome {
  effects: Effect[];
  reply?: ReplyData;
  flow?: string;
  saga?: Locked & { ended: boolean };
}

export interface Batch<Db> {
  /** The subscriber, step or operation whose handler runs. */
  readonly part: Emitter;
  /** The function that claims the members, and their list as JSON. */
  readonly claim: readonly [name: "claim_all" | "claim_requests", members: string];
  /** No handler begins after this time, unless the sidecar has given another. */
  readonly withinMs?: number;
  handle(claim: Claim<Db>, index: number, locked: Locked | undefined): Promise<Outcome>;
}

/** A member whose handler has run. The time includes the reset. */
export interface Handled {
  readonly outcome: Outcome;
  readonly ms: number;
}

interface Begun {
  is_plain: boolean;
  survey: object | null;
  within_ms: number | null;
  states: (Locked | null)[] | null;
}

/** The possible effects of one handler's statements. */
interface Observed {
  mayHaveChangedSession: boolean;
  mayHaveSubtransactions: boolean;
}

/**
 * A reset needs a survey from before the first handler, which costs more than many handlers. So a part stops asking for
 * one after a batch without a reset. If that proves wrong, it asks for ever.
 */
const surveys = new WeakMap<Emitter, "never" | "always">();

/**
 * Claims the members, runs their handlers and applies the outcomes. The result has an entry for each member that was
 * not left for lack of time or room, which is undefined if the member was not claimed. If none was, nothing is to be
 * committed.
 */
export async function runBatch<Db>({ database, db }: Open<Db>, batch: Batch<Db>): Promise<(Handled | undefined)[]> {
  const { part } = batch;
  const begunAt = performance.now();
  const session = sessionOf(db);
  if (!session) throw new Error("the adapter hides its connection");
  const claims: ({ seed: string } | null)[] = await call(database, db, ...batch.claim);
  if (!claims.some(Boolean)) return claims.map(() => undefined);
  const begun: Begun = await call(database, db, "begin_batch", String(surveys.get(part) !== "never"));
  const survey = begun.survey && JSON.stringify(begun.survey);
  const endsAt = begunAt + (begun.within_ms ?? batch.withinMs ?? Infinity);
  const room = new Room({ database, db });
  let hasReset = false;

  const runMember = async (seed: string, index: number): Promise<Handled> => {
    const startedAt = performance.now();
    const observed = observe(session, begun.is_plain);
    const claim = { database, db, seed, isShared: true };
    const outcome = await inOwnContext(() => batch.handle(claim, index, begun.states?.[index] ?? undefined));
    if (observed.mayHaveChangedSession) {
      if (!survey) throw lacksSurvey(part);
      await call(database, db, "reset_session", survey);
      hasReset = true;
    }
    const ms = performance.now() - startedAt;
    if (observed.mayHaveSubtransactions) {
      if (ms >= LOCK_TIMEOUT_MS) throw new Error("a handler may have caught the batch's lock timeout");
      room.use();
    }
    return { outcome, ms };
  };

  const members: (Handled | undefined)[] = [];
  // In turn, because the locks of one transaction do not keep its handlers apart.
  for (const [index, claim] of claims.entries()) {
    if (!claim) {
      members.push(undefined);
      continue;
    }
    const isLate = performance.now() > endsAt && members.some(Boolean);
    if (isLate || (await room.isFull())) break;
    const handled = await within(SLOW_MS, runMember(claim.seed, index));
    if (!handled) throw session.abandon("a handler is too slow to share a transaction");
    members.push(handled);
  }
  // This also fails if a handler has swallowed an error, which a commit would turn into a silent rollback.
  await call(database, db, "apply_batch", JSON.stringify(members.map((member) => member?.outcome ?? { effects: [] })));
  if (!hasReset && !surveys.has(part)) surveys.set(part, "never");
  return members;
}

/** Observes the session's statements from now until the next call. */
function observe<Db>(session: Session<Db>, isSchemaPlain: boolean): Observed {
  const observed = { mayHaveChangedSession: false, mayHaveSubtransactions: false };
  session.onStatement = (text) => {
    const isOpaque = !isSchemaPlain || text === undefined || whyNotPlain(text) !== undefined;
    observed.mayHaveChangedSession ||= isOpaque;
    observed.mayHaveSubtransactions ||= isOpaque || /\bsavepoint\b/i.test(text);
  };
  return observed;
}

function lacksSurvey(part: Emitter): Error {
  surveys.set(part, "always");
  return new Error("a handler may have changed its session, which only later batches will restore");
}
