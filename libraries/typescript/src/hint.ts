// Tells the sidecar that events have been committed, so that it need not wait for its next look at the outbox.

import { createSocket, type Socket } from "node:dgram";

import { applicationClients } from "./connection/savepoints.ts";

const LOOPBACK = "127.0.0.1";
const DATAGRAM = Buffer.alloc(1);

/** A hint may be lost, since the sidecar also polls. So every error is ignored. */
export class Hint {
  /** The connections whose transactions end with a hint. */
  readonly #awaited = new WeakSet<object>();
  #port: number | undefined;
  #socket: Socket | undefined;

  /** Notes the port that the sidecar has named in a health check, if it is one. */
  learn(port: unknown): void {
    if (typeof port === "number" && Number.isInteger(port) && port >= 1 && port <= 65_535) this.#port = port;
  }

  send(): void {
    if (this.#port === undefined) return;
    try {
      (this.#socket ??= this.#open()).send(DATAGRAM, this.#port, LOOPBACK);
    } catch {
      // The work is committed, so nothing may fail its request.
    }
  }

  /** Sends a hint when a transaction of the application ends, if its connection is known. */
  sendAfter(db: unknown): void {
    const connection = this.#port === undefined ? undefined : applicationClients.get(db as object)?.connection;
    if (!connection || this.#awaited.has(connection)) return;
    const onReady = ({ status }: { status: string }) => {
      if (status !== "I") return;
      this.#awaited.delete(connection.off("readyForQuery", onReady));
      this.send();
    };
    this.#awaited.add(connection.on("readyForQuery", onReady));
  }

  #open(): Socket {
    const socket = createSocket("udp4").unref();
    socket.on("error", () => {
      if (this.#socket !== socket) return;
      this.#socket = undefined;
      socket.close();
    });
    // Left to itself, the socket would listen on every address, and a cluster's workers would share it.
    return socket.bind({ address: LOOPBACK, exclusive: true });
  }
}
