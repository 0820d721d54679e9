// The probe on Drizzle and Express, with a body parser after the mount.

import { and, eq } from "drizzle-orm";
import { drizzle as connect } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import express from "express";

import { drizzle } from "../../src/adapters/drizzle.ts";
import { middleware } from "../../src/mounts/express.ts";
import { probe } from "./service.ts";

const rows = pgTable("probe_row", { kind: text().notNull(), key: text().notNull(), note: text().notNull() });

const mesh = probe({
  connect: (url: string) => drizzle(connect(url)),
  add: async (db, kind, key, note) => db.insert(rows).values({ kind, key, note }),
  find: async (db, kind, key) =>
    (
      await db
        .select()
        .from(rows)
        .where(and(eq(rows.kind, kind), eq(rows.key, key)))
    )[0]?.note,
  clear: async (db, kind) => db.delete(rows).where(eq(rows.kind, kind)),
});

await mesh.main(({ host, port }) => express().use(middleware(mesh), express.json()).listen(port, host));
