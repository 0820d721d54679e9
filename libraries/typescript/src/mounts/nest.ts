// Mounts a service into a NestJS application, on Express or Fastify.

import type { IncomingMessage, ServerResponse } from "node:http";

import type { Abstract, DynamicModule, INestApplication, Type } from "@nestjs/common";
import { HttpAdapterHost, ModuleRef } from "@nestjs/core";

import { processWide } from "../copies.ts";
import { route, send, type MountOptions } from "../http/node.ts";
import { isDescribing } from "../main.ts";
import { sandboxDatabase } from "../sandbox.ts";
import type { Service } from "../service.ts";
import { checkVersions } from "../versions.ts";
import { middleware } from "./express.ts";
import { plugin } from "./fastify.ts";

checkVersions("@nestjs/common", "@nestjs/core");

export interface MeshModuleOptions {
  /**
   * Also serves the service's operations. They come after your middleware, but they are no controllers, so **no guard,
   * pipe or interceptor runs for them**, and they have no global prefix. A service with operations needs this option.
   */
  unguardedOperations?: boolean;
}

/** The providers of the newest application. Tests build one after another, and need not close them. */
const newest = processWide<{ providers?: ModuleRef }>("nest", {});

/**
 * Gives a provider of the application that has imported `MeshModule`. Call it inside a handler, or in the function that
 * you pass as the service's `db`, because a service is declared before its application exists.
 */
export function inject<Provider>(token: Type<Provider> | Abstract<Provider> | string | symbol): Provider {
  if (!newest.providers) {
    throw new Error(
      "inject() has no Nest application: import MeshModule.forRoot(service), begin with `start`, and call it in a handler",
    );
  }
  return newest.providers.get(token, { strict: false });
}

/**
 * Takes the place of `app.listen` and `service.main`. `create` returns your configured application. It is not called to
 * describe the service, which therefore needs no database.
 */
export async function start<Db>(service: Service<Db>, create: () => Promise<INestApplication>): Promise<void> {
  // A sandbox makes sure, while it asks for the description, that the application connects to no other database.
  if (isDescribing() && !sandboxDatabase()) return service.main();
  const app = await create();
  return service.main(({ host, port }) => app.listen(port, host));
}

export class MeshModule {
  /**
   * Serves the sidecar's requests below `/mesh/`, ahead of your body parser, your guards and your global prefix. When the
   * application closes, the deliveries in flight finish, and later ones are sent back without using an attempt.
   */
  static forRoot<Db>(service: Service<Db>, options: MeshModuleOptions = {}): DynamicModule {
    const useFactory = (providers: ModuleRef, host: HttpAdapterHost) => {
      newest.providers = providers;
      return new Mount(service, options, host);
    };
    return { module: MeshModule, providers: [{ provide: Mount, inject: [ModuleRef, HttpAdapterHost], useFactory }] };
  }
}

/** The service in one application. Nest calls its hooks. */
class Mount<Db> {
  readonly #service: Service<Db>;
  readonly #options: MeshModuleOptions;
  readonly #host: HttpAdapterHost;
  readonly #inFlight = new Set<ServerResponse>();
  #isClosing = false;

  constructor(service: Service<Db>, options: MeshModuleOptions, host: HttpAdapterHost) {
    this.#service = service;
    this.#options = options;
    this.#host = host;
    const { registry } = service;
    registry.isStopping = false;
    // The adapter of an earlier application would use that one's pool.
    if (typeof registry.options.db === "function") registry.connected = undefined;
    // Nest adds its body parser only later, whose limit would refuse a list of deliveries. A test makes its server late.
    host.init$.subscribe(() => this.#mount("sidecar"));
  }

  onModuleInit(): void {
    const { operations, service } = this.#service.registry;
    if (operations.size === 0) return;
    if (!this.#options.unguardedOperations) {
      throw new Error(
        `${service} has operations, which Nest's guards cannot protect: publish from a controller instead, or ` +
          "authenticate in middleware and pass { unguardedOperations: true } to MeshModule.forRoot",
      );
    }
    this.#mount("operations");
  }

  /** This is Nest's first hook. Its server stops only after the providers that a handler needs have been destroyed. */
  async onModuleDestroy(): Promise<void> {
    this.#isClosing = true;
    this.#service.registry.stop();
    for (const response of this.#inFlight) await new Promise((resolve) => response.once("close", resolve));
  }

  /** Closes a pool that the library has made from its URL. Any other belongs to the application. */
  async onApplicationShutdown(): Promise<void> {
    const { options, connected } = this.#service.registry;
    if (typeof options.db === "function" && options.db.length > 0) await connected?.close();
  }

  #mount(only: MountOptions["only"]): void {
    const adapter = this.#host.httpAdapter;
    // An application context, as of a script, has no server.
    if (!adapter) return;
    const server = adapter.getInstance();
    if (adapter.getType() === "fastify") {
      const gated: ReturnType<typeof plugin> = async (scope, options) => {
        scope.addHook("onRequest", async (_, reply) => {
          if (!this.#admits(reply.raw)) reply.hijack();
        });
        await plugin(this.#service, { only })(scope, options);
      };
      server.register(gated);
      return;
    }
    const serve = middleware(this.#service, { only });
    server.use((request: IncomingMessage, response: ServerResponse, next: () => void) => {
      if (!route(this.#service.registry, request.method ?? "", request.url ?? "", { only })) next();
      else if (this.#admits(response)) serve(request, response, next);
    });
  }

  /** Follows a request, or answers it if the application is closing. */
  #admits(response: ServerResponse): boolean {
    if (this.#isClosing) {
      const headers = { "content-type": "text/plain", "retry-after": "1", connection: "close" };
      send(response, { status: 503, headers, body: "the application is closing" });
      return false;
    }
    if (!response.closed) this.#inFlight.add(response.once("close", () => this.#inFlight.delete(response)));
    return true;
  }
}
