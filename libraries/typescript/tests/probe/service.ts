// The service on which the suite checks each adapter.

import { trace } from "@opentelemetry/api";
import { z } from "zod";

import * as sagamesh from "../../src/index.ts";
import {
  join,
  Problem,
  Reject,
  Reply,
  type Database,
  type Decision,
  type Effects,
  type Service,
  type Tx,
} from "../../src/index.ts";
import { abandonBranch, resumeBranch, useSavepoints } from "./branches.ts";
import * as events from "./events.ts";
import { loans } from "./loans.ts";

/** The table `probe_row`, through an ORM's own API. */
export interface Rows<Db> {
  connect(url: string): Database<Db>;
  add(db: Db, kind: string, key: string, note: string): Promise<unknown>;
  find(db: Db, kind: string, key: string): Promise<string | undefined>;
  clear(db: Db, kind: string): Promise<unknown>;
  /** Rolls back to the savepoint if `work` rejects. */
  savepoint(db: Db, work: (db: Db) => Promise<void>): Promise<void>;
  /** Sends a statement with one value too few. */
  misquery(db: Db): Promise<unknown>;
}

const hasBug = process.env.PROBE_BUG === "1";

export function probe<Db>(rows: Rows<Db>): Service<Db> {
  const service = sagamesh.service("probe", {
    db: rows.connect,
    schema: new URL("schema.sql", import.meta.url),
    batch: 64,
  });
  work(service, rows, orders(service));
  for (const declare of [parcels, holds, loans]) declare(service, rows);
  for (const flow of events.flows) service.flow(flow);
  service.publisher("import", [events.BatchRequested, events.WeighedInKilos]);
  if (process.env.PROBE_CRON === "1") {
    const { ClockTicked } = events;
    service.cron("tick", "* * * * * *", { publishes: [ClockTicked] }, (effects, due) => {
      effects.publish(ClockTicked, { id: String(Math.floor(due.getTime() / 1000)) });
    });
    service.flow({ name: "tick", entry: ClockTicked, ends: [ClockTicked] });
  }
  return service;
}

function work<Db>(service: Service<Db>, rows: Rows<Db>, order: ReturnType<typeof orders>): void {
  const { add, find } = rows;
  const { BatchRequested, WorkDone, WorkRequested } = events;
  service.operation(
    "POST /work",
    WorkRequested.schema,
    {
      name: "request-work",
      publishes: [WorkRequested],
      context: ({ headers }) => ({ tenant: headers["x-tenant"]?.toString() }),
      async outcome({ db }, id) {
        const note = await find(db, "work", id);
        return note === undefined ? undefined : { id, note };
      },
    },
    async (tx, { id, how }) => {
      await add(tx.db, "request", id, how);
      tx.publish(WorkRequested, { id, how });
      if (how === "refuse") throw Problem.conflict("the probe refuses");
      if (how === "crash") throw new Error("the probe failed");
      if (how === "resume") await resumeBranch();
      return Reply.accepted({ id, ticket: tx.deriveId("ticket") }).awaiting(id);
    },
  );

  async function doWork(tx: Tx<Db, typeof WorkDone>, { id, how }: { id: string; how: string }) {
    if (how === "early") throw new Error("the probe failed at once");
    const traceId = trace.getActiveSpan()?.spanContext().traceId.replace(/^0+$/, "");
    await add(tx.db, "work", id, `${tx.context.tenant ?? ""}|${traceId ?? ""}`);
    tx.publish(WorkDone, { id });
    if ((await find(tx.db, "fixed", id)) !== undefined) return;
    if (how === "throw") throw new Error("the probe failed");
    if (how === "reject") throw new Reject("the probe refuses");
    if (how === "swallow") await add(tx.db, "work", id, "forbidden").catch(() => undefined);
    if (how === "invalid") tx.publish(WorkDone, { id: 7 as never });
    if (how === "branch") abandonBranch(tx, rows, id);
    if (how === "misquery") await rows.misquery(tx.db);
    if (how === "saga") await add(tx.db, "phone", id, (await order.read(id))?.phone ?? "unseen");
    if (how === "savepoint") await useSavepoints(tx, rows, id);
  }
  const options = { publishes: [WorkDone], attempts: 2, backoff: "50ms" } as const;
  service.subscriber("do-work", WorkRequested, { ...options, batch: 1 }, doWork);
  service.subscriber("do-batch", BatchRequested, { ...options, batch: 16 }, doWork);
}

function parcels<Db>(service: Service<Db>, { add, clear }: Rows<Db>): void {
  const { ParcelWeighed } = events;
  const options = { name: "weigh-parcel", publishes: [ParcelWeighed], onlyPublishes: true };
  service.operation("POST /parcels/{id}/weight", z.object({ grams: z.int() }), options, (tx, { grams }, { id }) => {
    tx.publish(ParcelWeighed, { id, grams });
    return Reply.accepted({ id });
  });
  service.subscriber(
    "note-weight",
    ParcelWeighed,
    { readModel: "weights", reset: ({ db }) => clear(db, "weight") },
    (tx, { id, grams }) => add(tx.db, "weight", id, String(grams)),
  );
}

function holds<Db>(service: Service<Db>, { add, find }: Rows<Db>): void {
  const { HoldConfirmed, HoldExpired, HoldReleased, SeatHeld } = events;
  const has = async (db: Db, kind: string, id: string) => (await find(db, kind, id)) !== undefined;
  service.operation(
    "POST /holds",
    SeatHeld.schema,
    { name: "hold-seat", publishes: [SeatHeld, HoldExpired] },
    async (tx, { id }) => {
      await add(tx.db, "hold", id, "");
      tx.publish(SeatHeld, { id });
      tx.schedule(HoldExpired, { id }, "15m");
      return Reply.accepted({ id });
    },
  );
  service.subscriber("confirm-hold", SeatHeld, { publishes: [HoldConfirmed] }, async (tx, { id }) => {
    if (!(await has(tx.db, "hold", id))) throw new Reject(`there is no hold ${id}`);
    if (!hasBug && (await has(tx.db, "released", id))) return;
    await add(tx.db, "confirmed", id, "");
    tx.cancelScheduled(HoldExpired, id);
    tx.publish(HoldConfirmed, { id });
  });
  service.subscriber("expire-hold", HoldExpired, { publishes: [HoldReleased] }, async (tx, { id }) => {
    if (await has(tx.db, "confirmed", id)) return;
    await add(tx.db, "released", id, "");
    tx.publish(HoldReleased, { id });
  });
}

function orders<Db>(service: Service<Db>) {
  const { OrderCancelled, OrderCompleted, OrderExpired, OrderPlaced, PartDone, PartUndone } = events;
  service.operation(
    "POST /orders",
    OrderPlaced.schema,
    { name: "place-order", publishes: [OrderPlaced], onlyPublishes: true, batch: 64 },
    (tx, order) => {
      tx.publish(OrderPlaced, order);
      return Reply.accepted({ id: order.id });
    },
  );
  const finishing = { name: "finish-part", publishes: [PartDone], onlyPublishes: true };
  service.operation("POST /orders/{id}/parts", z.object({ part: z.string() }), finishing, (tx, { part }, { id }) => {
    tx.publish(PartDone, { id, part });
    return Reply.accepted({ id });
  });

  const publishes = [OrderCompleted, OrderCancelled, PartUndone];
  function decide(effects: Effects<(typeof publishes)[number]>, id: string, { completed, failed, undo }: Decision) {
    if (completed) effects.publish(OrderCompleted, { id });
    if (failed) effects.publish(OrderCancelled, { id });
    for (const part of hasBug ? [] : undo) effects.publish(PartUndone, { id, part });
  }
  return service
    .saga("order", z.object({ phone: z.string().default(""), parts: join<string>(["a", "b"]) }), {
      endsWhen: ({ parts }) => parts.hasEnded,
    })
    .on(OrderPlaced, { publishes: [OrderExpired] }, (state, effects, { id, phone, wait_ms }) => {
      state.phone = phone;
      effects.schedule(OrderExpired, { id }, wait_ms);
    })
    .on(PartDone, { publishes }, ({ parts }, effects, { id, part }) => decide(effects, id, parts.done(part)))
    .on(OrderExpired, { publishes }, ({ parts }, effects, { id }) => decide(effects, id, parts.cancel()));
}
