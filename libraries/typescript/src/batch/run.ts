// Runs the handlers of several deliveries or requests in one transaction, each as if that were its own.
//
// Only plain statements on a plain schema share one, so a handler leaves nothing behind but its rows. A handler that
// fails before it has sent any SQL leaves the batch with its error. After any other failure, all members run alone.

import { sessionOf } from "../connection/session.ts";
import { call } from "../database.ts";
import { within } from "../deadline.ts";
import type { Effect } from "../effects.ts";
import { Interruption, Outage, serverError } from "../failure.ts";
import type { ReplyData } from "../reply.ts";
import type { Claim, Open } from "../tx.ts";
import { Unshareable } from "./alone.ts";
import { inOwnContext } from "./context.ts";
import { Screen } from "./screen.ts";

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
  /** The function that claims the members, and their list as JSON. */
  readonly claim: readonly [name: "claim_all" | "claim_requests", members: string];
  /** No handler begins after this time, unless the sidecar has given another. */
  readonly withinMs?: number;
  handle(claim: Claim<Db>, index: number, locked: Locked | undefined): Promise<Outcome>;
}

/** A member whose handler has run. */
export interface Handled {
  /** It is absent if the handler has failed, and left the batch. */
  readonly outcome?: Outcome;
  /** Why it has failed. Only the commit proves that the batch has not caused that. */
  readonly error?: unknown;
  readonly ms: number;
}

/** An error of a database may be a lost race, after which the handler runs again without using an attempt. */
function isOwnFailure(error: unknown): boolean {
  return !(error instanceof Outage || error instanceof Interruption || error instanceof Unshareable || serverError(error));
}

interface Begun {
  /** Why the schema is not plain. */
  not_plain: string | null;
  within_ms: number | null;
  states: (Locked | null)[] | null;
}

/**
 * Claims the members, runs their handlers and applies the outcomes. The result has an entry for each member that was
 * not left for lack of time, which is undefined if the member was not claimed. If none was, nothing is to be committed.
 */
export async function runBatch<Db>({ database, db }: Open<Db>, batch: Batch<Db>): Promise<(Handled | undefined)[]> {
  const begunAt = performance.now();
  const session = sessionOf(db);
  if (!session) throw new Error("the adapter hides its connection");
  const claims: ({ seed: string } | null)[] = await call(database, db, ...batch.claim);
  if (!claims.some(Boolean)) return claims.map(() => undefined);
  const begun: Begun = await call(database, db, "begin_batch");
  if (begun.not_plain !== null) throw new Unshareable(begun.not_plain);
  const endsAt = begunAt + (begun.within_ms ?? batch.withinMs ?? Infinity);
  const screen = new Screen();

  const runMember = async (seed: string, index: number): Promise<Handled> => {
    const startedAt = performance.now();
    const claim = { database, db, seed, isShared: true };
    screen.beginHandler();
    let outcome: Outcome;
    try {
      outcome = await inOwnContext(() => batch.handle(claim, index, begun.states?.[index] ?? undefined));
    } catch (error) {
      if (screen.hasSent || screen.refusal || !isOwnFailure(error)) throw error;
      return { error, ms: performance.now() - startedAt };
    }
    screen.endHandler();
    return { outcome, ms: performance.now() - startedAt };
  };

  const members: (Handled | undefined)[] = [];
  session.screen = screen;
  try {
    // In turn, because the locks of one transaction do not keep its handlers apart.
    for (const [index, claim] of claims.entries()) {
      if (!claim) {
        members.push(undefined);
        continue;
      }
      if (performance.now() > endsAt && members.some(Boolean)) break;
      const handled = await within(SLOW_MS, runMember(claim.seed, index));
      if (!handled) throw session.abandon("a handler is too slow to share a transaction");
      members.push(handled);
    }
  } catch (error) {
    // A handler or its ORM may have thrown another error in place of the refusal.
    throw screen.refusal ?? error;
  }
  session.screen = undefined;
  const outcomes = members.map((member) => (member ? (member.outcome ?? null) : { effects: [] }));
  // This also fails if a handler has swallowed an error, which a commit would turn into a silent rollback.
  await call(database, db, "apply_batch", JSON.stringify(outcomes));
  return members;
}
