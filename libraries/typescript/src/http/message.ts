// Requests and responses, whatever the web framework.

import type { IncomingMessage } from "node:http";
import type { Socket } from "node:net";

import { Problem } from "../reply.ts";

export interface Request {
  readonly message: Pick<IncomingMessage, "headers" | "url"> & { socket: Partial<Socket> };
  /** The web framework's own request. */
  readonly raw: unknown;
  /** The body's bytes, as they arrive. */
  readonly body: AsyncIterable<Buffer> | Iterable<Buffer>;
}

export interface Response {
  readonly status: number;
  readonly headers: Record<string, string>;
  readonly body?: string;
}

export function header({ message }: Request, name: string): string | undefined {
  return message.headers[name]?.toString();
}

const hangUps = new WeakMap<object, AbortSignal>();

/**
 * Aborts when the sender of the request has hung up. All requests of a connection get the same signal, so remove your
 * listener from it. The request's own `close` event would not do, because it comes as soon as the body is read.
 */
export function hangUpSignal({ message: { socket } }: Request): AbortSignal {
  const known = hangUps.get(socket);
  if (known) return known;
  const controller = new AbortController();
  const abort = () => controller.abort(new DOMException("nobody waits for the answer any more", "AbortError"));
  // The server ends its side as soon as the client has, and a busy process emits `close` much later.
  const check = () => (socket.destroyed || socket.writableEnded) && abort();
  check();
  socket.once?.("end", check);
  socket.once?.("close", abort);
  hangUps.set(socket, controller.signal);
  return controller.signal;
}

/** Runs `work` with a controller that aborts if the sender of the request hangs up meanwhile. */
export async function whileConnected<Result>(
  request: Request,
  work: (controller: AbortController) => Promise<Result>,
): Promise<Result> {
  const [signal, controller] = [hangUpSignal(request), new AbortController()];
  const abort = () => controller.abort(signal.reason);
  if (signal.aborted) abort();
  signal.addEventListener("abort", abort);
  try {
    return await work(controller);
  } finally {
    signal.removeEventListener("abort", abort);
  }
}

export async function readBody({ body }: Request, limit: number): Promise<Buffer> {
  const chunks = [];
  let size = 0;
  for await (const chunk of body) {
    size += chunk.length;
    if (size <= limit) chunks.push(chunk);
    // Leaving the loop closes the connection, and the client would miss the response. So some excess is read and dropped.
    if (size > 16 * limit) break;
  }
  if (size > limit) throw new Problem(413, `the body has more than ${limit} bytes`);
  return Buffer.concat(chunks);
}

/** The decoder drops a byte order mark. */
const UTF8 = new TextDecoder("utf-8", { fatal: true });

export function parseJson(bytes: Buffer): unknown {
  try {
    return JSON.parse(UTF8.decode(bytes));
  } catch (error) {
    throw Problem.badRequest(`the body is not JSON in UTF-8: ${(error as Error).message}`);
  }
}

export function json(status: number, body: unknown, headers: Record<string, string> = {}): Response {
  if (body === undefined || body === null) return { status, headers };
  const type = status >= 400 ? "application/problem+json" : "application/json";
  return { status, headers: { "content-type": type, ...headers }, body: JSON.stringify(body) };
}
