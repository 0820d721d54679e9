// Mounts a service into Fastify 5.

import type { FastifyPluginAsync, FastifyReply, FastifyRequest } from "fastify";

import type { Request, Response } from "../http/message.ts";
import type { MountOptions } from "../http/node.ts";
import { serveOperation } from "../http/operations.ts";
import { serveSidecar } from "../http/sidecar.ts";
import { pathOf } from "../route.ts";
import type { Service } from "../service.ts";

export type { MountOptions };

type Parameters = Record<string, string>;

function handler(serve: (parameters: Parameters, request: Request) => Promise<Response>) {
  return async (request: FastifyRequest, reply: FastifyReply) => {
    const stream = (request.body ?? []) as Request["body"];
    const answer = await serve(
      { ...(request.params as Parameters) },
      { message: request.raw, raw: request, body: stream },
    );
    return reply
      .code(answer.status)
      .headers(answer.headers)
      .send(answer.body && Buffer.from(answer.body));
  };
}

/** Serves the service's operations and the sidecar's requests: `app.register(plugin(mesh))`. Your hooks apply to them. */
export function plugin<Db>(service: Service<Db>, { only }: MountOptions = {}): FastifyPluginAsync {
  const { registry } = service;
  return async (app) => {
    // A signature covers the bytes as they were sent. The application's parsers stay as they are outside this plugin.
    app.removeAllContentTypeParsers();
    app.addContentTypeParser("*", (_, stream, done) => done(null, stream));
    if (only !== "operations") {
      app.post(
        "/mesh/:kind/:name",
        handler(({ kind = "", name = "" }, request) => serveSidecar(registry, kind, name, request)),
      );
    }
    if (only === "sidecar") return;
    // Tests close one application and build the next on the same service.
    registry.isStopping = false;
    app.addHook("preClose", async () => registry.stop());
    for (const operation of registry.operations.values()) {
      app.route({
        method: operation.pattern.method,
        url: pathOf(operation.pattern, (name) => `:${name}`),
        handler: handler((parameters, request) => serveOperation(registry, operation, () => parameters, request)),
      });
    }
  };
}
