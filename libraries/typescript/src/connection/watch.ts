// Keeps a pool of node-postgres working when its connections break or fall silent.
//
// After a failover, or behind a firewall that has lost its state, a connection may stay open and never answer again. A
// lock or a slow statement looks the same from here, so the server is asked, on a new connection, whether it is working
// on the statement.

import { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { limit, within } from "../deadline.ts";
import { Busy } from "../failure.ts";
import { terminate, unattended, type Suspect } from "./backends.ts";
import type { Client, Pool } from "./driver.ts";
import { ownListener } from "./hooks.ts";
import { hangUp, isFull, logIn } from "./outside.ts";

/** The server is asked after so long without a byte of the answer, and then again at this interval. */
const SUSPECT_AFTER_MS = 3000;
/** An answer that the server has sent arrives within this time. */
const IN_FLIGHT_MS = 1000;
const CONNECT_WITHIN_MS = 10_000;
/** The connection for `inspect` is renewed, so that it shows what the pool's next one would meet. */
const SPARE_KEPT_MS = 10_000;
/** Both together stay below the time in which a health check is answered. */
const [SPARE_WITHIN_MS, RENEWAL_WITHIN_MS] = [700, 2000];
/** The default of node-postgres. */
const IDLE_TIMEOUT_MS = 10_000;
const WARM_CONNECTIONS = 2;

/** Time is counted in ticks, so that a blocked event loop does not count as silence. */
interface Wait {
  readonly bytesRead: number;
  seconds: number;
  askedAt: number;
}

const watches = new WeakMap<Pool, Watch>();

export class Watch {
  readonly #pool: Pool;
  readonly #waits = new WeakMap<Client, Wait>();
  readonly #own = new WeakMap<Client, NonNullable<Suspect["own"]>>();
  readonly #abandoned = new Set<string>();
  #spare: { client: Client; until: number } | undefined;
  #isAsking = false;

  static of(pool: Pool): Watch {
    const watch = watches.get(pool) ?? new Watch(pool);
    watches.set(pool, watch);
    return watch;
  }

  private constructor(pool: Pool) {
    this.#pool = pool;
    releaseOnError(pool);
    const timer = setInterval(() => {
      this.#tick();
      if (pool.ended) clearInterval(timer);
    }, 1000).unref();
  }

  /** Takes a connection for a transaction of the library. End with `release`. */
  async acquire(): Promise<Client> {
    const connecting = this.#pool.connect();
    const client = await (this.#pool.options.connectionTimeoutMillis
      ? connecting
      : within(CONNECT_WITHIN_MS, connecting));
    if (client) {
      this.#own.set(client, {});
      return client;
    }
    connecting.then((late) => late.release()).catch(() => undefined);
    throw new Busy();
  }

  /** Notes the name of the transaction that has begun on a client. */
  begun(client: Client, name: string): void {
    this.#own.set(client, { name });
  }

  /**
   * Gives a connection back. A transaction that has not ended is ended at the server, so that its locks are released.
   */
  release(client: Client, { hasEnded, isFit }: { hasEnded: boolean; isFit: boolean }): void {
    const name = this.#own.get(client)?.name;
    this.#own.delete(client);
    if (name && !hasEnded) this.#abandoned.add(name);
    if (hasEnded && isFit) client.release();
    else discard(client);
  }

  /**
   * Runs `check` on a connection beside the pool, and throws why that fails. A server or pooler that is only busy
   * passes.
   */
  async inspect(check: (client: Client) => Promise<unknown>): Promise<void> {
    keepWarm(this.#pool);
    const passes = (client: Client) => check(client).then(() => true);
    let spare = this.#spare;
    this.#spare = undefined;
    if (spare) {
      const outcome = await within(SPARE_WITHIN_MS, passes(spare.client)).catch(() => false);
      if (outcome) return this.#keep(spare);
      hangUp(spare.client);
      if (outcome === undefined) this.#discardIdle();
    }
    let client;
    try {
      client = await logIn(this.#pool, RENEWAL_WITHIN_MS);
      spare = { client, until: performance.now() + SPARE_KEPT_MS };
      if (await within(RENEWAL_WITHIN_MS, passes(client))) return this.#keep(spare);
      hangUp(client);
    } catch (error) {
      if (client) hangUp(client);
      if (!isFull(error) || this.#pool.totalCount === 0) throw error;
    }
  }

  #keep(spare: { client: Client; until: number } | undefined): void {
    if (this.#spare) hangUp(this.#spare.client);
    this.#spare = spare;
    spare?.client.unref();
  }

  #tick(): void {
    if (this.#spare && (this.#pool.ending || performance.now() > this.#spare.until)) this.#keep(undefined);
    const suspects = [];
    for (const client of this.#pool._clients) {
      const wait = this.#countWait(client);
      if (wait && client.readyForQuery === undefined) {
        // A login has no limit in a pool without `connectionTimeoutMillis`, and would hold its place for ever.
        if (wait.seconds * 1000 >= limit(CONNECT_WITHIN_MS)) cut(client);
      } else if (wait && (wait.seconds - wait.askedAt) * 1000 >= limit(SUSPECT_AFTER_MS)) {
        suspects.push({ client, wait, seconds: wait.seconds, own: this.#own.get(client) });
      }
    }
    if (this.#isAsking || suspects.length + this.#abandoned.size === 0) return;
    this.#isAsking = true;
    void Promise.allSettled([this.#cutSilent(suspects), this.endAbandoned()]).then(() => (this.#isAsking = false));
  }

  #countWait(client: Client): Wait | undefined {
    const stream = client.connection?.stream;
    // Unread bytes show a consumer that is slow, and not a server.
    if (client.readyForQuery || !(stream instanceof Socket) || stream.readableLength > 0) return undefined;
    const [{ bytesRead }, wait] = [stream, this.#waits.get(client)];
    if (wait?.bytesRead === bytesRead) wait.seconds++;
    else this.#waits.set(client, { bytesRead, seconds: 0, askedAt: 0 });
    return this.#waits.get(client);
  }

  async #cutSilent(suspects: (Suspect & { wait: Wait })[]): Promise<void> {
    if (suspects.length === 0) return;
    for (const { wait } of suspects) wait.askedAt = wait.seconds;
    const found = await unattended(this.#pool, suspects);
    if (found.length > 0) await sleep(IN_FLIGHT_MS);
    const silent = found.filter(({ client, wait }) => client.connection?.stream.bytesRead === wait.bytesRead);
    if (silent.length > 0) this.#discardIdle();
    for (const { client } of silent) cut(client);
  }

  /** Ends the transactions of the connections that were given up. Each tick does so too. */
  async endAbandoned(): Promise<void> {
    const names = [...this.#abandoned];
    if (names.length === 0 || (await terminate(this.#pool, names))) return;
    for (const name of names) this.#abandoned.delete(name);
  }

  /** Connections fall silent together, and each idle one would stall its next user. */
  #discardIdle(): void {
    for (let idle = this.#pool.idleCount; idle > 0; idle--) this.#pool.connect().then(discard, () => undefined);
  }
}

/**
 * Keeps a few connections of a running service open, unless the application has chosen otherwise. The first transaction
 * on a new connection costs the server ten times as much as a later one.
 */
function keepWarm({ options }: Pool): void {
  if (options.min || options.idleTimeoutMillis !== IDLE_TIMEOUT_MS) return;
  options.min = WARM_CONNECTIONS;
  options.allowExitOnIdle = true;
}

/** Fails the connection's statements, as a reset by the network would. */
function cut(client: Client): void {
  client.connection?.stream.destroy(new Error("the connection has fallen silent"));
}

function discard(client: Client): void {
  client.release(true);
  client.connection?.stream.destroy();
}

/**
 * A broken connection emits an error, which ends the process if nobody listens. Its user learns of it from the next
 * query. It is also released here, because Drizzle keeps a connection for ever if `begin` fails on it.
 */
function releaseOnError(pool: Pool): void {
  const [guarded, inUse] = [new WeakSet<Client>(), new WeakSet<Client>()];
  pool.on("error", () => undefined);
  const onRelease = (_: unknown, client: Client) => inUse.delete(client);
  const onAcquire = (client: Client) => {
    inUse.add(client);
    if (guarded.has(client)) return;
    guarded.add(client);
    client.on("error", (error: Error) => {
      if (!inUse.has(client)) return;
      client.release(error);
      client.release = () => undefined;
    });
  };
  pool.on("release", ownListener(onRelease)).on("acquire", ownListener(onAcquire));
}
