// The web server and the database pool.

import type { CloudEventV1 } from "cloudevents";
import Fastify from "fastify";
import postgres from "postgres";
import { Webhook } from "standardwebhooks";

/** A request of the sidecar: a CloudEvent, whose `subject` is the key and whose `delivery` is for `mesh.claim`. */
export interface Delivery<Data> {
  Body: CloudEventV1<Data> & { subject: string; attempt: number; delivery: string; data: Data };
}

const { MESH_DATABASE_URL = "", MESH_LISTEN = "127.0.0.1:3000", MESH_WEBHOOK_SECRET } = process.env;
// While one secret replaces another, the variable holds both.
const webhooks = MESH_WEBHOOK_SECRET?.match(/\S+/g)?.map((secret) => new Webhook(secret)) ?? [];
const verified = new WeakSet<object>();

export const sql = postgres(MESH_DATABASE_URL);
export const app = Fastify({ logger: { level: "warn" } });

/** Returns the event if one of the secrets has signed it. */
function verify(body: string, headers: Record<string, string>): unknown {
  const errors: unknown[] = [];
  for (const webhook of webhooks) {
    try {
      return webhook.verify(body, headers);
    } catch (error) {
      errors.push(error);
    }
  }
  throw new AggregateError(errors, "no secret has signed the request");
}

// A signature covers the body as it was sent, so it is verified before parsing.
app.addContentTypeParser<string>("application/cloudevents+json", { parseAs: "string" }, (request, body, done) => {
  let event: unknown;
  try {
    event = MESH_WEBHOOK_SECRET ? verify(body, request.headers as Record<string, string>) : JSON.parse(body);
    verified.add(request);
  } catch (error) {
    request.log.warn(error);
  }
  done(null, event);
});

app.addHook("preHandler", async (request, reply) => {
  if (request.routeOptions.url?.startsWith("/events/") && !verified.has(request)) return reply.code(401).send();
});

/** Serves until SIGTERM, then finishes the requests in flight. */
export async function serve(): Promise<void> {
  const { hostname, port } = new URL(`tcp://${MESH_LISTEN}`);
  process.once("SIGTERM", () => app.close().then(() => sql.end()));
  await app.listen({ host: hostname.replace(/[[\]]/g, ""), port: Number(port) });
}
