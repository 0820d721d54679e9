// Keeps a pool of node-postgres working when its connections break or fall silent.
//
// After a failover, or behind a firewall that has lost its state, a connection may stay open and never answer again. A
// lock or a slow statement looks the same from here, so the server is asked, on a new connection, whether it is working
// on the statement.

import { Socket } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

import { limit, within } from "../deadline.ts";
import { Busy, Outage } from "../failure.ts";
import { outsideTransaction, running } from "../running.ts";
import { terminate, unattended, type Suspect } from "./backends.ts";
import type { Client, Pool } from "./driver.ts";
import { ownListener } from "./hooks.ts";
import { hangUp, isFull, logIn } from "./outside.ts";
import { withOverflows } from "./overflow.ts";

/** The server is asked after so long without a byte of the answer, and then again at this interval. */
const SUSPECT_AFTER_MS = 3000;
/** The same for a begin on a connection that was idle. A mistake costs only a new connection there. */
const SUSPECT_BEGIN_AFTER_MS = 1000;
/** In place of a new connection, the pool may hand out one that the application has just given back. */
const BEGINS_MAX = 3;
/** An answer that the server has sent arrives within this time. */
const IN_FLIGHT_MS = 1000;
const CONNECT_WITHIN_MS = 10_000;
/** The connection for `inspect` is renewed, so that it shows what the pool's next one would meet. */
const SPARE_KEPT_MS = 10_000;
/** This and the next together stay below the time in which a health check is answered. */
const SPARE_WITHIN_MS = 700;
const RENEWAL_WITHIN_MS = 2000;

/** Time is counted in ticks, so that a blocked event loop does not count as silence. */
interface Wait {
  readonly bytesRead: number;
  seconds: number;
  askedAt: number;
}

const watches = new WeakMap<Pool, Watch>();

export class Watch {
  readonly pool: Pool;
  readonly #waits = new WeakMap<Client, Wait>();
  readonly #own = new WeakMap<Client, NonNullable<Suspect["own"]>>();
  /** The connections that have never been given back to the pool. */
  readonly #unused = new WeakSet<Client>();
  readonly #abandoned = new Set<string>();
  #spare: { client: Client; until: number } | undefined;
  #isAsking = false;

  static of(pool: Pool): Watch {
    const watch = watches.get(pool) ?? new Watch(pool);
    watches.set(pool, watch);
    return watch;
  }

  private constructor(pool: Pool) {
    this.pool = pool;
    releaseOnError(pool);
    const onRelease = (_: unknown, client: Client) => this.#unused.delete(client);
    pool.on("connect", (client: Client) => this.#unused.add(client)).on("release", ownListener(onRelease));
    const timer = setInterval(() => {
      this.#tick();
      if (pool.ended) clearInterval(timer);
    }, 1000).unref();
  }

  /**
   * Takes a connection for a transaction of the library, which `start` begins and names. End with `release`.
   *
   * An idle connection may have been reset or forgotten, which shows only now. Nothing has run on it yet, so the begin
   * is repeated on a new one.
   */
  async begin<Begun extends { name: string }>(start: (client: Client) => Promise<Begun>): Promise<Begun> {
    for (let tries = 1; ; tries++) {
      const client = await this.#acquire();
      const wasIdle = !this.#unused.has(client);
      this.#own.set(client, { wasIdle });
      try {
        const begun = await start(client);
        this.#own.set(client, { name: begun.name });
        return begun;
      } catch (error) {
        this.release(client, { hasEnded: true, isFit: false });
        if (!wasIdle || isFull(error) || tries === BEGINS_MAX) throw new Outage(error);
        this.#discardIdle();
      }
    }
  }

  async #acquire(): Promise<Client> {
    // A transaction of the library never joins another, also if a handler has caused it.
    const connecting = outsideTransaction(() => this.pool.connect());
    const client = await (this.pool.options.connectionTimeoutMillis
      ? connecting
      : within(CONNECT_WITHIN_MS, connecting));
    if (client) return client;
    connecting.then((late) => late.release()).catch(() => undefined);
    throw new Busy();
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
    const passes = (client: Client) => check(client).then(() => true);
    const spare = this.#spare;
    this.#spare = undefined;
    let isSpareWaiting = Boolean(spare);
    if (spare) {
      const asking = passes(spare.client).finally(() => (isSpareWaiting = false));
      if (await within(SPARE_WITHIN_MS, asking).catch(() => false)) return this.#keep(spare);
    }
    let client;
    try {
      client = await logIn(this.pool, RENEWAL_WITHIN_MS);
      if (!(await within(RENEWAL_WITHIN_MS, passes(client)))) return hangUp(client);
      this.#keep({ client, until: performance.now() + SPARE_KEPT_MS });
      // A pooler serves its queue in order, so a connection that a new one has overtaken is silent.
      if (isSpareWaiting) this.#discardIdle();
    } catch (error) {
      if (client) hangUp(client);
      if (!isFull(error) || this.pool.totalCount === 0) throw error;
    } finally {
      if (spare) hangUp(spare.client);
    }
  }

  #keep(spare: { client: Client; until: number } | undefined): void {
    if (this.#spare) hangUp(this.#spare.client);
    this.#spare = spare;
    spare?.client.unref();
  }

  #tick(): void {
    if (this.#spare && (this.pool.ending || performance.now() > this.#spare.until)) this.#keep(undefined);
    const suspects = [];
    for (const client of withOverflows(this.pool).flatMap((pool) => pool._clients)) {
      const wait = this.#countWait(client);
      const own = this.#own.get(client);
      const patienceMs = own?.wasIdle ? SUSPECT_BEGIN_AFTER_MS : SUSPECT_AFTER_MS;
      if (wait && client.readyForQuery === undefined) {
        // A login has no limit in a pool without `connectionTimeoutMillis`, and would hold its place for ever.
        if (wait.seconds * 1000 >= limit(CONNECT_WITHIN_MS)) cut(client);
      } else if (wait && (wait.seconds - wait.askedAt) * 1000 >= limit(patienceMs)) {
        suspects.push({ client, wait, seconds: wait.seconds, own });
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
    const found = await unattended(this.pool, suspects);
    if (found.length > 0) await sleep(IN_FLIGHT_MS);
    const silent = found.filter(({ client, wait }) => client.connection?.stream.bytesRead === wait.bytesRead);
    if (silent.length > 0) this.#discardIdle();
    for (const { client } of silent) cut(client);
  }

  /** Ends the transactions of the connections that were given up. Each tick does so too. */
  async endAbandoned(): Promise<void> {
    const names = [...this.#abandoned];
    if (names.length === 0 || (await terminate(this.pool, names))) return;
    for (const name of names) this.#abandoned.delete(name);
  }

  /** Connections fall silent together, and each idle one would stall its next user. */
  #discardIdle(): void {
    for (const pool of withOverflows(this.pool)) {
      const connect = () => running.run(undefined, () => pool.connect());
      for (let idle = pool.idleCount; idle > 0; idle--) connect().then(discard, () => undefined);
    }
  }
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
  const guarded = new WeakSet<Client>();
  const inUse = new WeakSet<Client>();
  pool.on("error", () => undefined);
  const onRelease = (_: unknown, client: Client) => inUse.delete(client);
  const onAcquire = (client: Client) => {
    inUse.add(client);
    if (guarded.has(client)) return;
    guarded.add(client);
    const release = (error: Error) => {
      if (!inUse.has(client)) return;
      client.release(error);
      client.release = () => undefined;
    };
    // TypeORM releases it in a listener of its own, and a second release would throw.
    client.on("error", (error: Error) => process.nextTick(release, error));
  };
  pool.on("release", ownListener(onRelease)).on("acquire", ownListener(onAcquire));
}
