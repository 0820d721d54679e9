// Generates the probe's Prisma client. That needs no engine, so naming a program as one keeps Prisma from downloading it.

import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";

execFileSync(
  process.execPath,
  ["node_modules/prisma/build/index.js", "generate", "--schema", "tests/probe/prisma/schema.prisma"],
  {
    cwd: fileURLToPath(new URL("..", import.meta.url)),
    env: { ...process.env, PRISMA_SCHEMA_ENGINE_BINARY: process.execPath, CHECKPOINT_DISABLE: "1" },
    stdio: "inherit",
  },
);
