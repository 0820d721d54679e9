// Keeps the request that the application is serving, so that a named publisher can record it or join its replay.

import { AsyncLocalStorage } from "node:async_hooks";
import type { IncomingMessage, ServerResponse } from "node:http";

import { processWide } from "../copies.ts";
import type { Context } from "../effects.ts";
import { reasonOf } from "../failure.ts";
import { rerunChecks } from "../sandbox.ts";
import { BODY_BYTES_MAX, encodeRecord, type PublisherOptions } from "./record.ts";
import { isDirect } from "./signature.ts";

/** Each chunk counts for at least this much, so that a body which comes byte by byte cannot fill the memory. */
const CHUNK_BYTES_MIN = 64;

/** The sender of the request that is being served. */
export interface Caller {
  /** True only in the sandbox of a replay, whose requests have no credentials and no CSRF token. */
  readonly isRerun: boolean;
  /** Your authentication sets it, and finds it here again in a rerun. It is recorded, so it must be no credential. */
  id: string | undefined;
  /** In a rerun, the context of the request's events. */
  readonly context: Context;
}

/** The header `mesh-rerun`. */
interface Rerun {
  readonly publisher: string;
  readonly rerun: string;
  readonly context: Context;
  readonly caller: string | null;
}

/** Express and Fastify keep the client's URL in `originalUrl` if they change `url`. */
type Message = IncomingMessage & { originalUrl?: string };

const serving = processWide("serving", new AsyncLocalStorage<Incoming>());

export class Incoming {
  readonly rerun: Rerun | undefined;
  readonly caller: Caller;
  readonly #message: Message;
  readonly #response: ServerResponse;
  readonly #routed: { readonly params?: unknown };
  /** Undefined if the body is too large, or was read before the middleware. */
  #chunks: Buffer[] | undefined;
  #isTaken = false;

  constructor(message: Message, response: ServerResponse, routed: object) {
    this.#message = message;
    this.#response = response;
    this.#routed = routed;
    this.rerun = rerunOf(message);
    this.caller = { isRerun: !!this.rerun, id: this.rerun?.caller ?? undefined, context: this.rerun?.context ?? {} };
    this.#chunks = message.readableDidRead ? undefined : [];
    let size = 0;
    // Unlike `on`, this does not start the stream, so the body stays for the application's own parser.
    message.prependListener("data", (chunk: Buffer | string) => {
      size += Math.max(Buffer.byteLength(chunk), CHUNK_BYTES_MIN);
      if (size > BODY_BYTES_MAX) this.#chunks = undefined;
      this.#chunks?.push(Buffer.from(chunk));
    });
  }

  static current(): Incoming | undefined {
    return serving.getStore();
  }

  /** Runs the rest of the request. A route may write before it reaches its publisher, so a rerun is checked first. */
  serve(next: () => void): void {
    const check = this.rerun && rerunChecks.get(this.rerun.publisher);
    if (!check) return serving.run(this, next);
    void check().then(
      () => serving.run(this, next),
      (error: unknown) => this.#response.writeHead(500, { "content-type": "text/plain" }).end(reasonOf(error)),
    );
  }

  /** Whether a block of this publisher stands for the request. Only one does, since a replay must send it only once. */
  take(publisher: string, { recorded }: PublisherOptions): boolean {
    const isFree = !this.#isTaken && !this.#response.writableEnded;
    const isOwn = isFree && recorded === true && (this.rerun?.publisher ?? publisher) === publisher;
    this.#isTaken ||= isOwn;
    return isOwn;
  }

  /** Leaves the request to the next block, after one that has published nothing. */
  release(): void {
    this.#isTaken = false;
  }

  async record(options: PublisherOptions): Promise<string | undefined> {
    if (this.rerun || !this.#chunks) return undefined;
    const { method = "", url = "", originalUrl, headers } = this.#message;
    const received = {
      method,
      url: originalUrl ?? url,
      parameters: this.#routed.params,
      contentType: headers["content-type"] ?? "",
      body: Buffer.concat(this.#chunks),
      caller: this.caller.id?.toString(),
    };
    return encodeRecord(received, options);
  }
}

/** The sender of the request that is being served, behind the middleware `recordRequests`. */
export function caller(): Caller {
  return Incoming.current()?.caller ?? { isRerun: false, id: undefined, context: {} };
}

/** Outside a sandbox the header means nothing, whoever has sent or signed it. */
function rerunOf(message: Message): Rerun | undefined {
  const header = message.headers["mesh-rerun"];
  if (process.env.MESH_SANDBOX !== "replay" || typeof header !== "string") return undefined;
  return isDirect(message) ? (JSON.parse(decodeURIComponent(header)) as Rerun) : undefined;
}
