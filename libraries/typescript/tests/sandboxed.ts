// The program that sandbox.test.ts starts. It takes its database's address from a setting of its own.

import { postgres } from "../src/adapters/pg.ts";
import { service } from "../src/index.ts";

await service("shop", { db: postgres(String(process.env.OWN_DATABASE)), schema: process.env.OWN_SCHEMA }).main();
