// Queues the requests of an operation, and lets them share transactions. A request that a batch does not settle runs alone.

import { AsyncResource } from "node:async_hooks";

import { Rollback, TIMEOUT_MS, transact, type Work } from "../database.ts";
import { limit } from "../deadline.ts";
import { Busy, LostCommit, Outage } from "../failure.ts";
import { execute, handleRequest, type Accepted, type Executed, type Operation } from "../operation.ts";
import { REFUSED, type Waiter } from "../queue.ts";
import type { Registry } from "../registry.ts";
import type { ReplyData } from "../reply.ts";
import { hookRefusal, noteAlone, Unshareable, whyAlone } from "./alone.ts";
import { Batcher } from "./batcher.ts";
import { inOwnContext } from "./context.ts";
import { runBatch, type Batch, type Handled } from "./run.ts";
import type { Sample } from "./sharing.ts";

const MEMBERS_MAX = 128;
/** A larger body gains little from sharing, and would delay the others. */
const BODY_BYTES_MAX = 16 * 1024;
const WITHIN_MS = 1000;

interface Member<Db> extends Waiter {
  readonly request: Accepted<Db>;
  /** The request's own asynchronous context, with its span and whatever the application has stored. */
  readonly scope: AsyncResource;
  readonly answer: (executed: Executed | Promise<Executed>) => void;
}

export function queueRequests<Db>(registry: Registry<Db>, batch: number): Operation<Db>["submit"] {
  const { queue } = registry;
  const batcher = new Batcher<Member<Db>>(queue, Math.min(batch, MEMBERS_MAX), (members) =>
    members.length === 1 ? runSingle(members[0]) : runTogether(registry, members),
  );
  return (request, signal, bytes) => {
    if (batch === 1 || bytes > BODY_BYTES_MAX || !mayShare(registry, request)) {
      return queue.run(signal, () => execute(request, signal));
    }
    const scope = new AsyncResource("sagamesh.request");
    return new Promise((answer, reject) => batcher.add({ request, signal, scope, answer, refuse: () => reject(REFUSED) }));
  };
}

function mayShare<Db>(registry: Registry<Db>, { operation, database }: Accepted<Db>): boolean {
  if (whyAlone(registry, operation.name)) return false;
  const refusal = hookRefusal(database);
  if (refusal) noteAlone(registry, operation.name, refusal);
  return !refusal;
}

/** Runs the only member of a batch, whose turn has come. */
function runSingle<Db>({ request, signal, scope, answer }: Member<Db>): Promise<Sample> {
  const running = scope.runInAsyncScope(() => execute(request, signal));
  answer(running);
  return running.then(
    ({ handlerMs }) => (handlerMs === undefined ? undefined : [handlerMs]),
    () => undefined,
  );
}

/** Queues a member that its batch has not settled, for a transaction of its own. */
function requeue<Db>({ queue }: Registry<Db>, { request, signal, scope, answer }: Member<Db>, lost?: LostCommit): void {
  const running = scope.runInAsyncScope(() => queue.run(signal, () => execute(request, signal, lost)));
  answer(running.catch((error: unknown) => Promise.reject(error === REFUSED ? (lost ?? error) : error)));
}

async function runTogether<Db>(registry: Registry<Db>, taken: [Member<Db>, ...Member<Db>[]]): Promise<Sample> {
  const { database, operation, hint } = taken[0].request;
  let members: Member<Db>[] = taken;
  let handled: (Handled | undefined)[] = [];
  const replies: ReplyData[] = [];
  const handle: Batch<Db>["handle"] = async (claim, index) => {
    const { request, scope } = members[index] as Member<Db>;
    // The request may still run alone, so its context has to stay as it is.
    const ran = await scope.runInAsyncScope(() => inOwnContext(() => handleRequest(claim, request)));
    replies[index] = ran.reply;
    return { effects: ran.effects, reply: ran.stored, flow: ran.flow };
  };
  const work: Work<Db, undefined> = async (db) => {
    // The batch may have waited for the pool after its turn.
    for (const member of members) if (member.signal.aborted) member.refuse();
    members = members.filter(({ signal }) => !signal.aborted);
    if (members.length === 0) return new Rollback(undefined);
    const claims = `[${members.map(({ request }) => request.claim).join()}]`;
    handled = await runBatch({ database, db }, { claim: ["claim_requests", claims], withinMs: limit(WITHIN_MS), handle });
    return handled.some(Boolean) ? undefined : new Rollback(undefined);
  };
  try {
    const why = whyAlone(registry, operation.name);
    const refusal = why ? new Unshareable(why) : hookRefusal(database);
    if (refusal) throw refusal;
    await transact(database, TIMEOUT_MS, work, operation.lockLimit.milliseconds());
  } catch (error) {
    noteAlone(registry, operation.name, error);
    for (const [index, member] of members.entries()) {
      const lost = error instanceof LostCommit && handled[index]?.outcome ? error : undefined;
      // Without a key, another run could not find out whether the commit has succeeded.
      if (lost && !member.request.replyKey) member.answer(Promise.reject(lost));
      else requeue(registry, member, lost);
    }
    return error instanceof Outage || error instanceof Busy ? undefined : "failed";
  }
  if (handled.some((member) => member?.outcome?.effects.length)) hint.send();
  for (const [index, member] of members.entries()) {
    const ended = handled[index];
    if (ended?.outcome) member.answer({ reply: replies[index] as ReplyData });
    else if (ended) member.answer(Promise.reject(ended.error));
    else requeue(registry, member);
  }
  return handled.flatMap((member) => member?.ms ?? []);
}
