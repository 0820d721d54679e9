// Routes the requests of Node's own server, on which Express builds.

import type { IncomingMessage, ServerResponse } from "node:http";

import type { Registry } from "../registry.ts";
import { Problem } from "../reply.ts";
import { findRoute } from "../route.ts";
import type { Request, Response } from "./message.ts";
import { serveOperation } from "./operations.ts";
import { serveSidecar } from "./sidecar.ts";

export interface MountOptions {
  /** Mounts one half, so that your authentication can come after the sidecar's routes and before the operations. */
  only?: "sidecar" | "operations";
}

function decodeAll(parameters: Record<string, string>): Record<string, string> {
  try {
    return Object.fromEntries(Object.entries(parameters).map(([name, value]) => [name, decodeURIComponent(value)]));
  } catch {
    throw Problem.badRequest("the path is not percent-encoded UTF-8");
  }
}

/** Finds what answers a method and a URL. It is undefined if they are not the service's. */
export function route<Db>(
  registry: Registry<Db>,
  method: string,
  url: string,
  { only }: MountOptions = {},
): ((request: Request) => Promise<Response>) | undefined {
  const [path = ""] = url.split("?");
  const [, kind, name] = /^\/mesh\/([a-z]+)\/([\w-]+)$/.exec(path) ?? [];
  if (kind && name && method === "POST" && only !== "operations") {
    return (request: Request) => serveSidecar(registry, kind, name, request);
  }
  const found = only === "sidecar" ? undefined : findRoute(registry.operations.values(), method, path);
  return (
    found && ((request: Request) => serveOperation(registry, found.route, () => decodeAll(found.parameters), request))
  );
}

/** A body parser that came earlier has consumed the stream, and left its result. */
export function requestOf(message: IncomingMessage & { body?: unknown; rawBody?: unknown }): Request {
  if (!message.readableEnded) return { message, raw: message, body: message };
  const parsed = message.rawBody ?? (message.headers["content-length"] === "0" ? "" : (message.body ?? ""));
  const bytes = Buffer.isBuffer(parsed)
    ? parsed
    : Buffer.from(typeof parsed === "string" ? parsed : JSON.stringify(parsed));
  return { message, raw: message, body: [bytes] };
}

export function send(response: ServerResponse, { status, headers, body }: Response): void {
  response.statusCode = status;
  for (const [name, value] of Object.entries(headers)) response.setHeader(name, value);
  response.end(body);
}
