// The probe on node-postgres and Express, with a body parser before the mount.

import express from "express";
import pg from "pg";

import { postgres } from "../../src/adapters/pg.ts";
import { middleware } from "../../src/mounts/express.ts";
import { probe } from "./service.ts";

// A stalled machine must not fail a quick test, so its pool waits for a connection without a limit.
const isPatient = process.env.TESTKIT_PATIENT === "1";

const mesh = probe({
  connect: (url: string) => postgres(isPatient ? new pg.Pool({ connectionString: url, max: 16 }) : url),
  add: (db, kind, key, note) =>
    db.query("insert into probe_row (kind, key, note) values ($1, $2, $3)", [kind, key, note]),
  find: async (db, kind, key) =>
    (await db.query("select note from probe_row where kind = $1 and key = $2", [kind, key])).rows[0]?.note,
  clear: (db, kind) => db.query("delete from probe_row where kind = $1", [kind]),
});

await mesh.main(({ host, port }) => express().use(express.json(), middleware(mesh)).listen(port, host));
