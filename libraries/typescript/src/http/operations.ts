// Answers the public requests of operations.

import { BUILD } from "../build.ts";
import type { Context } from "../effects.ts";
import { deriveReplyKey } from "../encryption.ts";
import { BadKey, Reject, RetryAfter } from "../errors.ts";
import { Busy, LostCommit, Outage, serverError } from "../failure.ts";
import { explain, fieldErrors } from "../json.ts";
import { isLockTimeout } from "../lock-limit.ts";
import { awaitOutcome, lostRace, waitSeconds } from "../operation.ts";
import type { Accepted, Executed, Operation, RequestHead, Submission } from "../operation.ts";
import { REFUSED } from "../queue.ts";
import type { Registry } from "../registry.ts";
import { Problem } from "../reply.ts";
import { redact } from "../secrets.ts";
import { traced } from "../trace.ts";
import { hangUpSignal, header, json, parseJson, readBody, whileConnected } from "./message.ts";
import type { Request, Response } from "./message.ts";
import { BODY_BYTES_MAX } from "./record.ts";

const WAITS_MAX = 4096;

const REFUSAL = json(503, new Problem(503, REFUSED.message), { "retry-after": "1" });

function parseInput<Db>(operation: Operation<Db>, submission: Submission) {
  const path = operation.options.path?.safeParse(submission.path);
  const body = operation.body.safeParse(submission.body);
  if (path?.error) throw new Problem(400, `the path is invalid: ${explain(path.error)}`, fieldErrors(path.error));
  if (body.error) throw Problem.invalid(fieldErrors(body.error));
  return { body: body.data, path: path ? path.data : submission.path };
}

/** Throws a problem if the body or the path is invalid. A request with an `Idempotency-Key` needs its `query`. */
export function accept<Db>(
  registry: Registry<Db>,
  operation: Operation<Db>,
  submission: Submission,
  query = "",
): Accepted<Db> {
  const { name, route, options } = operation;
  const unused = [parseInput(operation, submission)];
  const { json, removed } = redact(operation.secrets(), { "mesh.path": submission.path, "mesh.body": submission.body });
  const key = submission.idempotency_key;
  const fields = { operation: name, route, recorded: options.recorded ?? true, ...submission, ...BUILD };
  const unscopedClaim = removed.length > 0 ? JSON.stringify({ ...fields, recorded: false }) : undefined;
  const redacted = unscopedClaim === undefined ? undefined : (JSON.parse(json) as Record<string, unknown>);
  const input = redacted && { path: redacted["mesh.path"], body: redacted["mesh.body"] };
  const claim = JSON.stringify({ ...fields, ...input });
  let replyKey: Promise<Buffer> | undefined;
  return {
    database: registry.database(),
    hint: registry.hint,
    operation,
    context: submission.context,
    replyKey: key === undefined ? undefined : () => (replyKey ??= deriveReplyKey(name, key, query, removed)),
    claim,
    unscopedClaim,
    // Zod passes some values on without a copy, so the first run may have changed `submission`.
    input: () => unused.pop() ?? parseInput(operation, JSON.parse(unscopedClaim ?? claim) as Submission),
  };
}

async function nameCaller<Db>({ name, options }: Operation<Db>, head: RequestHead): Promise<string | undefined> {
  const user = await options.user?.(head);
  if (typeof user !== "string" && typeof user !== "number" && user !== undefined && user !== null) {
    throw new TypeError(`\`user\` of ${name} must return a string, a number or nothing`);
  }
  return user?.toString();
}

export function render({ reply, replayed }: Executed, headers: Record<string, string> = {}): Response {
  // An application's API may have an error format of its own.
  const isProblem = typeof reply.body === "object" && "type" in (reply.body ?? {});
  return json(reply.status, reply.body, {
    ...(reply.status >= 400 && !isProblem && { "content-type": "application/json" }),
    ...headers,
    ...(reply.location && { location: reply.location }),
    ...(replayed && { "idempotency-replayed": "true" }),
    ...(reply.retry_after && { "retry-after": String(reply.retry_after) }),
  });
}

/** The one 503 that may follow a commit. */
class OutcomeUnknown extends Problem {
  constructor() {
    const cause = "the connection to the database was lost during the commit, so the request may have been done";
    super(503, `${cause}; with an Idempotency-Key it can be repeated safely`);
  }

  override toJSON(): Record<string, unknown> {
    return { ...super.toJSON(), type: "urn:mesh:problem:outcome-unknown" };
  }
}

/** Why the request cannot be served now, if it is worth repeating. */
function whyUnavailable(error: unknown): string | undefined {
  if (error instanceof Busy) return error.message;
  if (error instanceof Outage) return "the database does not answer";
  if (error instanceof RetryAfter) return "the service cannot take the request now";
  if (isLockTimeout(error)) return "the request waited too long for a lock";
  if (lostRace(error)) return "too many requests change the same resource at once";
  return serverError(error)?.code === "57014" ? "the database took too long" : undefined;
}

/** The response to a failed request. Its cause goes to the log, and not to the client. */
export function renderFailure<Db>(
  registry: Registry<Db>,
  operation: Operation<Db>,
  error: unknown,
  given: unknown,
): Response {
  const respond = (problem: Problem, headers?: Record<string, string>) => json(problem.status, problem, headers);
  if (error === REFUSED) return REFUSAL;
  if (error instanceof Problem) return respond(error);
  if (error instanceof BadKey) return respond(Problem.invalid([{ field: error.field, detail: error.detail }]));
  if (lostRace(error) === "unique key") return respond(Problem.conflict("something with this identity exists already"));
  registry.log(`${operation.route} failed:`, error, given);
  if (error instanceof LostCommit) return respond(new OutcomeUnknown(), { "retry-after": "1" });
  const reason = whyUnavailable(error);
  const seconds = error instanceof RetryAfter ? error.seconds : 1;
  if (reason) return respond(new Problem(503, reason), { "retry-after": String(seconds) });
  if (error instanceof Reject && error.message.includes("is held after a rollback")) {
    return respond(Problem.conflict("this is held after a rollback of the database, until an operator has settled it"));
  }
  return respond(new Problem(500, "the request failed inside the service"));
}

/** A type whose fields are all optional needs no body. */
function absentBody<Db>({ body }: Operation<Db>): unknown {
  return !body.safeParse(undefined).success && body.safeParse({}).success ? {} : undefined;
}

function parseBody(request: Request, bytes: Buffer): unknown {
  // A browser posts other types across origins without asking.
  if (!/^application\/([\w.-]+\+)?json\s*(;|$)/i.test(header(request, "content-type") ?? "")) {
    throw new Problem(415, "the body must be application/json");
  }
  return parseJson(bytes);
}

/** Waits for the outcome. If that fails, the client gets the first reply, since its request has been committed. */
async function outcomeOf<Db>(
  registry: Registry<Db>,
  operation: Operation<Db>,
  key: string,
  context: Context,
  seconds: number,
  waiting: AbortController,
) {
  if (registry.isStopping || registry.waits.size >= WAITS_MAX) return undefined;
  const timer = setTimeout(() => waiting.abort(), seconds * 1000);
  registry.waits.add(waiting);
  try {
    return await awaitOutcome(registry.database(), operation, { key, context, signal: waiting.signal });
  } catch (error) {
    if (error instanceof Problem && error.status < 500) return { status: error.status, body: error.toJSON() };
    registry.log(`the outcome of ${operation.route} failed:`, error);
    return undefined;
  } finally {
    clearTimeout(timer);
    registry.waits.delete(waiting);
  }
}

/** `parameters` gives the decoded parameters of the path, or throws a problem. */
export async function serveOperation<Db>(
  registry: Registry<Db>,
  operation: Operation<Db>,
  parameters: () => Record<string, string>,
  request: Request,
): Promise<Response> {
  const { headers, url = "" } = request.message;
  const signal = hangUpSignal(request);
  let given: unknown;
  try {
    // Node.js destroys the unread body of a client that has left, which is no failure of the service.
    const bytes = await readBody(request, BODY_BYTES_MAX).catch((error: unknown) => {
      throw signal.aborted ? REFUSED : error;
    });
    const body = bytes.length > 0 ? parseBody(request, bytes) : absentBody(operation);
    const path = parameters();
    given = [path, body];
    const head = { headers, path, raw: request.raw };
    const context = (await operation.options.context?.(head)) ?? {};
    const idempotency_key = header(request, "idempotency-key");
    const user_id = idempotency_key === undefined ? undefined : await nameCaller(operation, head);
    const query = /\?(.*)/s.exec(url)?.[1];
    const executed = await traced("request", operation.name, headers as object, async (traceparent) => {
      const submission = { path, body, context, idempotency_key, user_id, traceparent };
      return operation.submit(accept(registry, operation, submission, query), signal, bytes.length);
    });
    const preferred = waitSeconds(header(request, "prefer") ?? "");
    const key = executed.reply.awaiting;
    const seconds = preferred ?? operation.waitSeconds;
    if (!key || !seconds) return render(executed);
    const wait = (waiting: AbortController) => outcomeOf(registry, operation, key, context, seconds, waiting);
    const reply = await whileConnected(request, wait);
    if (!reply) return render(executed);
    return render({ ...executed, reply }, preferred ? { "preference-applied": `wait=${preferred}` } : {});
  } catch (error) {
    return renderFailure(registry, operation, error, given);
  }
}
