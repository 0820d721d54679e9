// Answers the sidecar's requests, below /mesh/.

import { checkOffer, checkState, findOffer, type OfferRequest, type StateRequest } from "../acts.ts";
import { inOwnContext } from "../batch/context.ts";
import { answerList } from "../batch/lists.ts";
import { checkSynchronous, recorder, type Effect } from "../effects.ts";
import { Reject, RetryAfter } from "../errors.ts";
import { isConflict, Outage, reasonOf, serverError } from "../failure.ts";
import { poolHeader, whyUnready } from "../health.ts";
import { execute, type Submission } from "../operation.ts";
import { masked, valuesIn, withoutSecrets } from "../redaction.ts";
import { findRedo, runRedo } from "../redo.ts";
import type { Cron, Registry } from "../registry.ts";
import { Problem } from "../reply.ts";
import { notedState } from "../report.ts";
import { personalFields } from "../schema.ts";
import { deliverStep, runStep, type Step, type StepRequest } from "../step.ts";
import { callOut, deliver, giveUp, recordResult, reset, type ListAnswer, type Posted } from "../subscriber.ts";
import { traced } from "../trace.ts";
import { VERSION } from "../version.ts";
import { header, json, parseJson, readBody, whileConnected, type Request, type Response } from "./message.ts";
import { accept, render, renderFailure } from "./operations.ts";
import { refusal, secrets } from "./signature.ts";
import { stackHeader } from "./stack.ts";

/** The sidecar posts the events of a larger batch one by one. */
const BODY_BYTES_MAX = 4 * 1024 * 1024;

function text(status: number, body: string, headers?: Record<string, string>): Response {
  return { status, headers: { "content-type": "text/plain; charset=utf-8", ...headers }, body };
}

export function runCron(cron: Cron, due: Date): Effect[] {
  const { effects, finish } = recorder(cron, "");
  const { publish, context, setContext } = effects;
  checkSynchronous(cron.run({ publish, context, setContext } as never, due), `the cron schedule ${cron.name}`);
  return finish();
}

function isList(body: unknown): boolean {
  return Array.isArray(body) && body.length > 1;
}

/** Answers one request for a pure step, or a list of them. */
async function runSteps(step: Step, body: StepRequest | StepRequest[]) {
  const kind = isList(body) ? "listed" : "delivery";
  const answers = [];
  for (const request of [body].flat()) {
    answers.push(await inOwnContext(() => traced(kind, step.name, request.event, () => runStep(step, request))));
  }
  return Array.isArray(body) ? answers : answers[0];
}

/** Each handler that has left a batch gets the response that its error would get alone. */
function delivered<Db>(registry: Registry<Db>, name: string, body: unknown, answer: unknown): Response {
  if (!isList(body)) return json(200, answer);
  const { handler_ms, errors } = answer as ListAnswer;
  const failures = errors.map(({ index, error }) => ({ index, ...failure(registry, name, error, (body as Posted[])[index]) }));
  return json(200, failures.length > 0 ? { handler_ms, failures } : { handler_ms });
}

async function dispatch<Db>(registry: Registry<Db>, kind: string, name: string, body: unknown, request: Request) {
  if (kind === "health" && name === "program") {
    registry.hint.learn((body as { hint_port?: unknown } | null)?.hint_port);
    const reason = await whyUnready(registry);
    const response = reason === undefined ? json(204, undefined) : text(503, reason);
    const pool = reason === undefined ? poolHeader(registry) : {};
    return { ...response, headers: { ...response.headers, ...pool, "mesh-library": VERSION } };
  }

  const subscriber = kind === "subscribers" && registry.subscribers.get(name);
  if (subscriber && subscriber.mode === "reply") {
    const posted = body as Posted;
    const key = header(request, "webhook-id") ?? posted.id;
    return json(200, await whileConnected(request, (controller) => callOut(subscriber, posted, key, controller)));
  }
  if (subscriber) {
    return delivered(registry, name, body, await deliver(registry.database(), subscriber, [body].flat() as Posted[]));
  }

  const caller = kind === "results" && registry.subscribers.get(name);
  if (caller) return json(200, await recordResult(registry.database(), caller, body as never));

  const abandoned = kind === "giveups" && registry.subscribers.get(name);
  if (abandoned) return json(200, await giveUp(registry.database(), abandoned, body as never));

  const redo = kind === "redos" && findRedo(registry.redos, name, (body as Posted).type);
  if (redo) return json(200, await runRedo(registry.database(), redo, body as Posted));

  const step = registry.steps.get(name);
  if (kind === "subscribers" && step?.hasTransaction) {
    return delivered(registry, name, body, await deliverStep(registry.database(), step, [body].flat() as Posted[]));
  }
  if (kind === "steps" && step && !step.hasTransaction) return json(200, await runSteps(step, body as StepRequest));

  const offered = kind === "offers" && findOffer(registry, (body as OfferRequest).type);
  if (offered) return json(200, checkOffer(registry.service, offered, body as OfferRequest));

  const saga = kind === "states" && registry.sagas.get(name);
  if (saga) return json(200, checkState(saga, body as StateRequest));

  const cron = kind === "crons" && registry.crons.get(name);
  if (cron) return json(200, { effects: runCron(cron, new Date((body as { due: string }).due)) });

  const operation = kind === "operations" && registry.operations.get(name);
  if (operation) {
    const { path, body: recorded, context, rerun } = body as Submission;
    const submission = { path: path ?? {}, body: recorded ?? undefined, context: context ?? {}, rerun };
    try {
      return render(await execute(accept(registry, operation, submission)));
    } catch (error) {
      return renderFailure(registry, operation, error, [path, recorded]);
    }
  }

  const model = [...registry.subscribers.values()].filter((other) => (other.options.readModel ?? other.name) === name);
  if (kind === "resets" && model.some(({ options }) => options.reset)) {
    return json(200, await reset(registry.database(), model, (body as { delivery: string }).delivery));
  }
  return text(
    404,
    `this build of ${registry.service} has no ${kind}/${name}: run \`meshctl sync\`, and deploy both together`,
  );
}

export async function serveSidecar<Db>(
  registry: Registry<Db>,
  kind: string,
  name: string,
  request: Request,
): Promise<Response> {
  let body: unknown;
  try {
    const bytes = await readBody(request, BODY_BYTES_MAX);
    const refused = refusal(request, bytes, secrets());
    if (refused) return text(401, refused);
    body = parseJson(bytes);
  } catch (error) {
    return text(error instanceof Problem ? error.status : 500, reasonOf(error));
  }
  try {
    const run = () => dispatch(registry, kind, name, body, request);
    return await (isList(body) ? answerList(registry, name, run) : run());
  } catch (error) {
    const isCall = kind === "subscribers" && registry.subscribers.get(name)?.mode === "reply";
    return (isCall ? undefined : conflict(error)) ?? failure(registry, name, error, body);
  }
}

/** The answer after which the sidecar posts a delivery again at once, and counts no attempt. */
function conflict(error: unknown): Response | undefined {
  const code = serverError(error)?.code ?? "";
  // A handler that has caught the error and thrown one of ours has chosen its answer.
  if (!isConflict(code) || error instanceof Reject || error instanceof RetryAfter) return undefined;
  const headers = { "retry-after": "0", "mesh-conflict": "true" };
  return text(429, `it has lost a conflict with another transaction: ${code}`, headers);
}

function failure<Db>(registry: Registry<Db>, name: string, error: unknown, body: unknown): Response {
  const request = ([body].flat()[0] ?? {}) as Partial<StepRequest & { result: unknown }>;
  const event: Partial<Posted> = request.event ?? (request as object);
  // The sidecar logs the answer too. It masks the event's values there, and cannot know these.
  const stored = [notedState(error), request.state, request.result].filter(Boolean);
  const personal = stored.length > 0 ? valuesIn(stored, personalFieldsOf(registry)) : [];
  const reason = withoutSecrets(masked(reasonOf(error), personal));
  if (error instanceof Reject) return text(422, reason, stackHeader(error));
  if (error instanceof Outage) registry.log(`${name} waits:`, reason);
  if (error instanceof RetryAfter) {
    return text(error instanceof Outage ? 503 : 429, reason, { "retry-after": String(error.seconds) });
  }
  registry.log(`${name} failed:`, error, [event.data, stored], event.subject);
  return text(500, reason, stackHeader(error));
}

/** The names that are personal in any event that the service consumes, in a state or in a call's result. */
function personalFieldsOf<Db>({ subscribers, steps, sagas }: Registry<Db>): Set<string> {
  const events = [...subscribers.values(), ...steps.values()].map(({ event }) => event.schema);
  const states = [...sagas.values()].map(({ schema }) => schema);
  const results = [...subscribers.values()].flatMap(({ recorded }) => (recorded ? [recorded.result] : []));
  return new Set([...events, ...states, ...results].flatMap((type) => personalFields(type)));
}
