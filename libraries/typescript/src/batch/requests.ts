// Lets the requests of an operation share transactions. A request that a batch does not settle runs alone.

import { AsyncResource } from "node:async_hooks";

import { Rollback, TIMEOUT_MS, transact } from "../database.ts";
import { limit } from "../deadline.ts";
import { Busy, LostCommit, Outage } from "../failure.ts";
import { execute, handleRequest, type Accepted, type Executed, type Operation } from "../operation.ts";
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

interface Member<Db> {
  readonly request: Accepted<Db>;
  /** The request's own asynchronous context, with its span and whatever the application has stored. */
  readonly scope: AsyncResource;
  readonly answer: (executed: Executed | Promise<Executed>) => void;
}

export function batchRequests<Db>(registry: Registry<Db>, batch = 1): Operation<Db>["runBatched"] {
  if (batch === 1) return undefined;
  const batcher = new Batcher<Member<Db>>(Math.min(batch, MEMBERS_MAX), (members) =>
    members.length === 1 ? runAlone(members[0]) : runTogether(registry, members),
  );
  return (request) => {
    if (whyAlone(registry, request.operation.name)) return execute(request);
    const refusal = hookRefusal(request.database);
    if (refusal) {
      noteAlone(registry, request.operation.name, refusal);
      return execute(request);
    }
    return new Promise((answer) => batcher.add({ request, scope: new AsyncResource("sagamesh.request"), answer }));
  };
}

/** Runs a client's request, whose body has `bytes` bytes. */
export function submit<Db>(request: Accepted<Db>, bytes: number): Promise<Executed> {
  const { runBatched } = request.operation;
  return runBatched && bytes <= BODY_BYTES_MAX ? runBatched(request) : execute(request);
}

function runAlone<Db>({ request, scope, answer }: Member<Db>, lost?: LostCommit): Promise<Sample> {
  const running = scope.runInAsyncScope(() => execute(request, lost));
  answer(running);
  return running.then(
    ({ handlerMs }) => (handlerMs === undefined ? undefined : [handlerMs]),
    () => undefined,
  );
}

async function runTogether<Db>(registry: Registry<Db>, members: [Member<Db>, ...Member<Db>[]]): Promise<Sample> {
  const { database, operation, hint } = members[0].request;
  const replies: ReplyData[] = [];
  const batch: Batch<Db> = {
    claim: ["claim_requests", `[${members.map(({ request }) => request.claim).join()}]`],
    withinMs: limit(WITHIN_MS),
    async handle(claim, index) {
      const { request, scope } = members[index] as Member<Db>;
      // The request may still run alone, so its context has to stay as it is.
      const ran = await scope.runInAsyncScope(() => inOwnContext(() => handleRequest(claim, request)));
      replies[index] = ran.reply;
      return { effects: ran.effects, reply: ran.stored, flow: ran.flow };
    },
  };
  let handled: (Handled | undefined)[] = [];
  try {
    const why = whyAlone(registry, operation.name);
    const refusal = why ? new Unshareable(why) : hookRefusal(database);
    if (refusal) throw refusal;
    await transact(database, TIMEOUT_MS, async (db) => {
      handled = await runBatch({ database, db }, batch);
      return handled.some(Boolean) ? undefined : new Rollback(undefined);
    });
  } catch (error) {
    noteAlone(registry, operation.name, error);
    for (const [index, member] of members.entries()) {
      const lost = error instanceof LostCommit && handled[index]?.outcome ? error : undefined;
      // Without a key, another run could not find out whether the commit has succeeded.
      if (lost && !member.request.replyKey) member.answer(Promise.reject(lost));
      else void runAlone(member, lost);
    }
    return error instanceof Outage || error instanceof Busy ? undefined : "failed";
  }
  if (handled.some((member) => member?.outcome?.effects.length)) hint.send();
  for (const [index, member] of members.entries()) {
    const ended = handled[index];
    if (ended?.outcome) member.answer({ reply: replies[index] as ReplyData });
    else if (ended) member.answer(Promise.reject(ended.error));
    else void runAlone(member);
  }
  return handled.flatMap((member) => member?.ms ?? []);
}
