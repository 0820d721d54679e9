// The probe on Drizzle and Express, with a body parser after the mount.

import { and, eq, sql } from "drizzle-orm";
import { drizzle as connect } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import express from "express";

import { drizzle } from "../../src/adapters/drizzle.ts";
import type { Database } from "../../src/index.ts";
import { middleware } from "../../src/mounts/express.ts";
import { desks } from "./desks.ts";
import { probe, type Rows } from "./service.ts";

const rows = pgTable("probe_row", { kind: text().notNull(), key: text().notNull(), note: text().notNull() });

const database = (url: string) => drizzle(connect(url));

const orm: Rows<ReturnType<typeof database> extends Database<infer Db> ? Db : never> = {
  connect: database,
  add: async (db, kind, key, note) => db.insert(rows).values({ kind, key, note }),
  find: async (db, kind, key) =>
    (
      await db
        .select()
        .from(rows)
        .where(and(eq(rows.kind, kind), eq(rows.key, key)))
    )[0]?.note,
  clear: async (db, kind) => db.delete(rows).where(eq(rows.kind, kind)),
  savepoint: (db, work) => db.transaction(work),
  misquery: (db) => db.execute(sql`select ${1}::int, $2::int`),
};
const service = probe(orm);
const own = desks(service, orm);

await service.main(({ host, port }) => express().use(own, middleware(service), express.json()).listen(port, host));
