// Drives a service as the sidecar or a client would, on a database that only records its statements.

import type { Socket } from "node:net";
import { mock } from "node:test";

import { allowPatience } from "../src/deadline.ts";
import { route } from "../src/http/node.ts";
import * as sagamesh from "../src/index.ts";
import type { Database, Service } from "../src/index.ts";

export const SEED = "6ba7b810-9dad-11d1-80b4-00c04fd430c8";

export function postgresError(code: string, message = `error ${code}`): Error {
  return Object.assign(new Error(message), { severity: "ERROR", code });
}

/** A service whose `log` has each transaction's steps, and whose `answers` replace those of the functions of `mesh`. */
export function recorded() {
  const [log, errors] = [[] as unknown[], [] as unknown[]];
  const answers: Record<string, (argument: never) => unknown> = {
    claim_all: (tickets: string[]) => tickets.map((ticket) => (ticket === "duplicate" ? null : { seed: SEED })),
    claim_request: () => ({ seed: SEED }),
    apply: () => ({ commit: true }),
  };
  const db: Database<"db"> = {
    async transaction(work) {
      answers.begin?.(undefined as never);
      try {
        const result = await work("db");
        answers.commit?.(undefined as never);
        log.push("commit");
        return result;
      } catch (error) {
        log.push("rollback");
        throw error;
      }
    },
    async query(_, text, [value = "null"]) {
      const [name, argument] = [/mesh\.(\w+)/.exec(text)?.[1] ?? "other", JSON.parse(value) as never];
      if (name !== "other") log.push({ [name]: argument });
      return [{ result: JSON.stringify(answers[name]?.(name === "other" ? (text as never) : argument) ?? null) }];
    },
    close: async () => undefined,
  };
  return { service: sagamesh.service("shop", { db, log: (_, error) => errors.push(error) }), db, log, errors, answers };
}

export async function send<Db>(
  service: Service<Db>,
  line: string,
  body: unknown,
  headers: Record<string, string> = {},
  socket: Partial<Socket> = { remoteAddress: "127.0.0.1" },
) {
  const [method = "", url = ""] = line.split(" ");
  const message = { url, headers: { "content-type": "application/json", ...headers }, socket };
  const bytes = Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body) ?? "");
  const response = await route(service.registry, method, url)?.({ message, raw: message, body: [bytes] });
  if (!response) throw new Error(`no route for ${line}`);
  return {
    ...response,
    body: response.headers["content-type"]?.includes("json") ? JSON.parse(response.body ?? "") : response.body,
  };
}

export function posted(type: string, data: unknown, attributes: object = {}) {
  return { id: SEED, type, subject: "k", attempt: 1, delivery: "ticket", data, ...attributes };
}

/** Numbers below a bound, from a fixed seed. */
export function random(seed: number): (bound: number) => number {
  return (bound) => (seed = (seed * 48_271) % 2_147_483_647) % bound;
}

/** Replaces the library's clock and lengthens its limits, so that no stall ends a batch. The result undoes that. */
export function stopClock(now = () => 0): () => void {
  const clock = mock.method(performance, "now", now);
  allowPatience();
  process.env.TESTKIT_PATIENT = "1";
  return () => {
    clock.mock.restore();
    delete process.env.TESTKIT_PATIENT;
  };
}
