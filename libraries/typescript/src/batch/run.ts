// Runs the handlers of several deliveries or requests in one transaction, each as if that were its own.

import { sessionOf } from "../connection/session.ts";
import { call } from "../database.ts";
import type { Effect, Emitter } from "../effects.ts";
import type { ReplyData } from "../reply.ts";
import type { Claim, Open } from "../tx.ts";
import { isPlain } from "./plain.ts";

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

/**
 * A reset needs a survey from before the first handler, which costs more than many handlers. So a part stops asking for
 * one after a batch without a reset. If that proves wrong, it asks for ever.
 */
const surveys = new WeakMap<Emitter, "never" | "always">();

/**
 * Claims the members, runs their handlers and applies the outcomes. The result has an entry for each member that was
 * not left for lack of time, which is undefined if the member was not claimed. If none was, nothing is to be committed.
 */
export async function runBatch<Db>({ database, db }: Open<Db>, batch: Batch<Db>): Promise<(Handled | undefined)[]> {
  const [{ part }, begunAt] = [batch, performance.now()];
  const claims: ({ seed: string } | null)[] = await call(database, db, ...batch.claim);
  if (!claims.some(Boolean)) return claims.map(() => undefined);
  const begun: Begun = await call(database, db, "begin_batch", String(surveys.get(part) !== "never"));
  const survey = begun.survey && JSON.stringify(begun.survey);
  const endsAt = begunAt + (begun.within_ms ?? batch.withinMs ?? Infinity);
  const mayHaveChanged = watchSession(db, begun.is_plain);
  const members: (Handled | undefined)[] = [];
  let [hasHandled, hasReset] = [false, false];
  // In turn, because the locks of one transaction do not keep its handlers apart.
  for (const [index, claim] of claims.entries()) {
    if (!claim) {
      members.push(undefined);
      continue;
    }
    const startedAt = performance.now();
    if (hasHandled && startedAt > endsAt) break;
    hasHandled = true;
    const claimed = { database, db, seed: claim.seed, isShared: true };
    const outcome = await batch.handle(claimed, index, begun.states?.[index] ?? undefined);
    if (mayHaveChanged()) {
      if (!survey) throw lacksSurvey(part);
      await call(database, db, "reset_session", survey);
      // The reset's own statement must not count against the next handler.
      mayHaveChanged();
      hasReset = true;
    }
    members.push({ outcome, ms: performance.now() - startedAt });
  }
  // This also fails if a handler has swallowed an error, which a commit would turn into a silent rollback.
  await call(database, db, "apply_batch", JSON.stringify(members.map((member) => member?.outcome ?? { effects: [] })));
  if (!hasReset && !surveys.has(part)) surveys.set(part, "never");
  return members;
}

/** Returns a function that says whether the statements since its last call may have changed the session. */
function watchSession<Db>(db: Db, isSchemaPlain: boolean): () => boolean {
  const session = sessionOf(db);
  if (!session) return () => true;
  let isInDoubt = false;
  session.onStatement = (text) => {
    isInDoubt ||= !isSchemaPlain || text === undefined || !isPlain(text);
  };
  return () => {
    const wasInDoubt = isInDoubt;
    isInDoubt = false;
    return wasInDoubt;
  };
}

function lacksSurvey(part: Emitter): Error {
  surveys.set(part, "always");
  const consequence = "the members of this batch run alone, and later batches restore the session";
  return new Error(`${part.name} may have changed its session, unlike in earlier batches: ${consequence}`);
}
