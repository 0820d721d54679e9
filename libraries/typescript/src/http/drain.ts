// Lets the HTTP servers of the process finish their requests before it ends.
//
// An application's `listen` need not return its server, and Fastify's does not. So Node.js is asked to report each request.

import { subscribe } from "node:diagnostics_channel";
import type { Server, ServerResponse } from "node:http";

/** Follows the requests from now on. The result closes their servers, and resolves when none is in flight. */
export function followRequests(): () => Promise<void> {
  const servers = new Set<Server>();
  const inFlight = new Set<ServerResponse>();
  let isDraining = false;
  subscribe("http.server.request.start", (message) => {
    const { server, response } = message as { server: Server; response: ServerResponse };
    servers.add(server);
    inFlight.add(response);
    response.once("close", () => inFlight.delete(response));
    if (isDraining) endKeepAlive(response);
  });
  return async () => {
    isDraining = true;
    for (const server of servers) server.close();
    inFlight.forEach(endKeepAlive);
    // The loop also meets the requests that still arrive on open connections.
    for (const response of inFlight) {
      if (!isEndless(response)) await new Promise((resolve) => response.once("close", resolve));
    }
  };
}

function endKeepAlive(response: ServerResponse): void {
  if (!response.headersSent) response.setHeader("connection", "close");
}

/** The client of server-sent events connects again by itself. */
function isEndless(response: ServerResponse): boolean {
  return String(response.getHeader("content-type")).startsWith("text/event-stream");
}
