import { defineConfig } from "drizzle-kit";

export default defineConfig({
  dialect: "postgresql",
  schemaFilter: ["public"],
  dbCredentials: { url: process.env.MESH_MIGRATION_DATABASE_URL ?? process.env.MESH_DATABASE_URL ?? "" },
});
