// Mounts a service into Express 4 or 5, or anything else that takes Connect's middleware.

import type { IncomingMessage, ServerResponse } from "node:http";

import { Incoming } from "../http/incoming.ts";
import { requestOf, route, send, type MountOptions } from "../http/node.ts";
import type { Service } from "../service.ts";

export type { MountOptions };

/**
 * Serves the operations and the sidecar's requests below `/mesh/`, and passes on all other requests:
 * `app.use(middleware(service))`. Your JSON body parser may come before or after it.
 *
 * To authenticate the operations, mount `{ only: "sidecar" }`, then your authentication, and then `{ only: "operations"
 * }`.
 */
export function middleware<Db>(
  service: Service<Db>,
  options: MountOptions = {},
): (request: IncomingMessage, response: ServerResponse, next: (error?: unknown) => void) => void {
  return (request, response, next) => {
    const serve = route(service.registry, request.method ?? "", request.url ?? "", options);
    if (!serve) return next();
    serve(requestOf(request))
      .then((answer) => send(response, answer))
      .catch(next);
  };
}

/** Lets named publishers record their requests. It comes before your body parser and your authentication. */
export function recordRequests(): (request: IncomingMessage, response: ServerResponse, next: () => void) => void {
  return (request, response, next) => new Incoming(request, response, request).serve(next);
}
