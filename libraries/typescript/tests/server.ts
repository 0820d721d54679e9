// A real PostgreSQL with the schema `mesh` of the service `shop`.

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { startDatabase } from "../src/testing/meshctl.ts";

const PROJECT = "[project]\nname = 'shop'\n[services.shop]\ncommand = ['node']\nrelay = true\n";

/** `folder` is removed when the server stops. */
export async function startServer() {
  const folder = mkdtempSync(join(tmpdir(), "server-"));
  writeFileSync(join(folder, "mesh.toml"), PROJECT);
  const { url, stop } = await startDatabase("shop", folder);
  return { url, folder, stop: () => stop().then(() => rmSync(folder, { recursive: true })) };
}
