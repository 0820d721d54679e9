// Applies schema.sql, which must be safe to repeat. Any migration tool can take this file's place.

import postgres from "postgres";

const sql = postgres(process.env.MESH_MIGRATION_DATABASE_URL ?? process.env.MESH_DATABASE_URL ?? "");
await sql.begin(async (tx) => {
  // Replicas start together.
  await tx`select pg_advisory_xact_lock(hashtext('schema.sql'))`;
  await tx.file("schema.sql");
});
await sql.end();
