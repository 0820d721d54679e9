import { drizzle as connect } from "drizzle-orm/node-postgres";
import { pgTable, text } from "drizzle-orm/pg-core";
import { event, isMain, service } from "sagamesh";
import { drizzle } from "sagamesh/drizzle";
import { poolOptions } from "sagamesh/pg";
import { z } from "zod";

const items = pgTable("item", { name: text().primaryKey() });
const Ordered = event("ordered", z.object({ name: z.string() }), { key: "name" });

export const mesh = service("shop", { db: (url) => drizzle(connect({ connection: poolOptions(url) })) });

mesh.operation("POST /orders", Ordered.schema, { publishes: [Ordered] }, async (tx, order) => {
  await tx.db.insert(items).values(order);
  tx.publish(Ordered, order);
});

if (isMain(import.meta)) await mesh.main();
