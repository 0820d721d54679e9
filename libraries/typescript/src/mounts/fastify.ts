// Mounts a service into Fastify 5.

import type { FastifyInstance, FastifyPluginAsync, FastifyReply, FastifyRequest, onRequestHookHandler } from "fastify";

import { Incoming } from "../http/incoming.ts";
import type { Request, Response } from "../http/message.ts";
import type { MountOptions } from "../http/node.ts";
import { serveOperation } from "../http/operations.ts";
import { serveSidecar } from "../http/sidecar.ts";
import type { Operation } from "../operation.ts";
import type { Registry } from "../registry.ts";
import { findRoute, pathOf } from "../route.ts";
import type { Service } from "../service.ts";
import { checkVersions } from "../versions.ts";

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

function operationHandler<Db>(registry: Registry<Db>, operation: Operation<Db>) {
  return handler((parameters, request) => serveOperation(registry, operation, () => parameters, request));
}

/**
 * Serves the service's operations and the sidecar's requests: `app.register(plugin(service))`. Your hooks apply.
 *
 * Fastify's router takes parameters of up to 100 characters. The plugin also serves an operation with a longer key, but
 * your `onRequest` hooks then find the path in `params["*"]`. If your hooks read parameters, set `routerOptions: {
 * maxParamLength: 128 }`.
 */
export function plugin<Db>(service: Service<Db>, { only }: MountOptions = {}): FastifyPluginAsync {
  // The mount for NestJS imports this module on Express too, so the import cannot check the version.
  checkVersions("fastify");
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
      // The sidecar asks every two seconds, which would fill the access log.
      app.post(
        "/mesh/health/:name",
        { logLevel: "warn" },
        handler(({ name = "" }, request) => serveSidecar(registry, "health", name, request)),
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
        handler: operationHandler(registry, operation),
      });
    }
    serveLongParameters(app, registry);
  };
}

/**
 * Fastify's router refuses a parameter of over 100 characters, a key may have 128, and a plugin cannot raise the limit.
 * A wildcard has no limit, and is tried last. Its constraint keeps it from taking any request but an operation's.
 */
function serveLongParameters<Db>(app: FastifyInstance, registry: Registry<Db>): void {
  const operations = [...registry.operations.values()].filter(({ route }) => route.includes("{"));
  if (operations.length === 0) return;
  const prefix = new RegExp(`^(/[^/]*){${app.prefix.split("/").filter(Boolean).length}}`);
  const find = ({ method = "", url = "" }: { method?: string; url?: string }) =>
    findRoute(operations, method, url.replace(/\?.*/s, "").replace(prefix, ""));
  let name = "sagamesh";
  while (app.hasConstraintStrategy(name)) name += "_";
  app.addConstraintStrategy({
    name,
    storage() {
      const handlers = new Map();
      return { get: (value) => handlers.get(value) ?? null, set: (value, stored) => void handlers.set(value, stored) };
    },
    deriveConstraint: (request) => find(request) && "operation",
  });
  app.route({
    method: [...new Set(operations.map(({ pattern }) => pattern.method))],
    url: "/*",
    constraints: { [name]: "operation" },
    // This keeps it out of an OpenAPI document.
    schema: { hide: true } as object,
    async onRequest(request) {
      const { "*": _, ...ofPrefix } = request.params as Parameters;
      const found = Object.entries(find(request.raw)?.parameters ?? {});
      const decoded = found.map(([name, value]) => [name, decodeURIComponent(value)]);
      request.params = { ...ofPrefix, ...Object.fromEntries(decoded) };
    },
    async handler(request, reply) {
      const operation = find(request.raw)?.route;
      if (!operation) return reply.callNotFound();
      return operationHandler(registry, operation)(request, reply);
    },
  });
}

/** Lets named publishers record their requests. Add it as an `onRequest` hook, before your authentication. */
export function recordRequests(): onRequestHookHandler {
  return (request, reply, done) => new Incoming(request.raw, reply.raw, request).serve(done);
}
