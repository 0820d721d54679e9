// A TCP proxy between a test and its PostgreSQL, whose connections can fall silent, be reset or wait.

import { once } from "node:events";
import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import { Transform } from "node:stream";
import { TLSSocket, type TLSSocketOptions } from "node:tls";

/**
 * With `tls` it stands in for a server that takes nothing but TLS. `presented` then says whether each client had a
 * certificate.
 */
export async function link(target: string, tls?: TLSSocketOptions) {
  const url = new URL(target);
  const [host, port] = [url.hostname, Number(url.port)];
  const [pairs, presented] = [[] as [Socket, Socket][], [] as boolean[]];
  let served = Promise.resolve();
  const forward = (client: Socket) => {
    // A statement begins with Query or Parse. A pooler answers a login without its queue.
    const queue = new Transform({
      transform: (chunk: Buffer, _, done) =>
        /^[QP]/.test(chunk.toString("latin1", 0, 1)) ? void served.then(() => done(null, chunk)) : done(null, chunk),
    });
    const server = connect(port, host).on("error", () => client.destroy());
    client.on("error", () => server.destroy());
    client.setNoDelay().pipe(queue).pipe(server.setNoDelay()).pipe(client);
    pairs.push([client, server]);
  };
  const secure = (client: Socket) =>
    client.on("error", Boolean).once("data", (request: Buffer) => {
      const isForTls = request.length === 8;
      if (!isForTls) return client.destroy();
      client.write("S");
      const inner = new TLSSocket(client, { ...tls, isServer: true, requestCert: true }).on("error", Boolean);
      inner.once("secure", () => {
        presented.push(inner.getPeerX509Certificate() !== undefined);
        forward(inner);
      });
    });
  const silence = () => {
    for (const socket of pairs.flat()) socket.unpipe().removeAllListeners("error").on("error", Boolean);
  };
  const listener = createServer(tls ? secure : forward).listen(0, "127.0.0.1");
  await once(listener, "listening");
  url.host = `127.0.0.1:${(listener.address() as AddressInfo).port}`;
  return {
    url: url.href,
    presented,
    /** The open connections pass on nothing from now on, not even their end. New ones work. */
    silence,
    /** As `silence`, but whoever sends on them gets a reset. */
    reset() {
      silence();
      for (const [client] of pairs) client.once("data", () => client.resetAndDestroy()).resume();
    },
    /** Statements wait, as behind a busy pooler, until the function that this returns is called. */
    queue() {
      let serve = () => {};
      served = new Promise((resolve) => (serve = resolve));
      return serve;
    },
    close() {
      listener.close();
      for (const socket of pairs.flat()) socket.destroy();
    },
  };
}
