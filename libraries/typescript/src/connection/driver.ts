// The parts of node-postgres that the library uses. Every adapter runs on it, but an ORM may bring a copy of its own.

import type { EventEmitter } from "node:events";
import type { Socket } from "node:net";

export interface Answer {
  readonly command: string;
  readonly rows: Record<string, unknown>[];
}

/** Emits the server's messages. The library only listens to it. */
export interface Connection extends EventEmitter {
  readonly stream: Socket;
}

export interface Client extends EventEmitter {
  connect(): Promise<unknown>;
  query(...args: unknown[]): Promise<Answer>;
  release(error?: Error | boolean): void;
  end(): Promise<void>;
  unref(): void;
  /** The server's process, or a number that a pooler has made up. */
  readonly processID: number | null;
  /** False while a statement is unanswered, and undefined until the client has logged in. */
  readonly readyForQuery?: boolean;
  /** The native bindings have none. */
  readonly connection?: Connection;
  readonly _activeQuery?: { text?: string } | null;
  /** The former name of `_activeQuery`. */
  readonly activeQuery?: { text?: string } | null;
}

export interface Pool extends EventEmitter {
  connect(...args: unknown[]): Promise<Client>;
  end(...args: unknown[]): unknown;
  readonly Client: new (options: object) => Client;
  readonly options: { readonly max: number; readonly connectionTimeoutMillis?: number };
  readonly idleCount: number;
  readonly totalCount: number;
  readonly ending: boolean;
  readonly ended: boolean;
  readonly _clients: readonly Client[];
}

/** The properties through which a statement can reach the server without `query`. */
const RAW = new Set<string | symbol>(["connection", "native", "_queryQueue", "queryQueue"]);

/** A client that behaves like `client`, except for the given methods. It reports each use of its insides to `onRaw`. */
export function overlay(
  client: Client,
  methods: Partial<Record<keyof Client, (...args: unknown[]) => unknown>>,
  onRaw?: () => void,
): Client {
  return new Proxy(client, {
    get(_, name) {
      if (Object.hasOwn(methods, name)) return Reflect.get(methods, name);
      if (RAW.has(name)) onRaw?.();
      return Reflect.get(client, name);
    },
  });
}
