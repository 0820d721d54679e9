// Holds back the hooks of typeorm-transactional until the handler's transaction has ended.
//
// That package runs them when a `@Transactional()` method returns, which under `joinPool` only releases a savepoint.

import { EventEmitter } from "node:events";

import type { DataSource } from "typeorm";

import { currentStores } from "../batch/context.ts";
import type { Session } from "../connection/session.ts";
import { afterEnd, runTransactionHook } from "./typeorm-hooks.ts";

type Listener = (error?: unknown) => unknown;

const held = new WeakSet<EventEmitter>();

/** The package is not imported, because it is optional, and the application may have a different copy. */
function currentHooks(): EventEmitter | undefined {
  // Its context is in an `AsyncLocalStorage`, or in a namespace of cls-hooked.
  const { namespaces } = process as { namespaces?: Record<string, unknown> };
  return [...currentStores(), namespaces?.["@transactional/namespace"]]
    .map((store) => (store as Partial<Map<string, unknown>> | undefined)?.get?.("@transactional/hook"))
    .find((hooks) => hooks instanceof EventEmitter);
}

/** Takes over the hooks of the `@Transactional()` method that is about to use the handler's connection, if any. */
export function holdBackMethodHooks(source: DataSource, session: Session<unknown>): void {
  const hooks = "@transactional/data-source" in source ? currentHooks() : undefined;
  if (!hooks || held.has(hooks)) return;
  held.add(hooks);
  const listeners = new Map(["commit", "rollback", "end"].map((name) => [name, hooks.listeners(name) as Listener[]]));
  const emit = async (event: "commit" | "rollback", error?: unknown) => {
    for (const name of [event, "end"]) {
      for (const listener of listeners.get(name) ?? []) {
        await runTransactionHook(`a ${name} hook of typeorm-transactional`, () => listener(error));
      }
    }
  };
  const whenEnded = afterEnd(session);
  const undone = new Error("the handler's transaction has rolled this one back");
  hooks.removeAllListeners();
  hooks.once("rollback", (error) => void emit("rollback", error));
  hooks.once("commit", () => {
    void whenEnded(async (end) => {
      if (end !== "unknown") await (end === "committed" ? emit("commit") : emit("rollback", undone));
    });
  });
  hooks.once = (name, listener) => (listeners.get(String(name))?.push(listener), hooks);
}
