// The subscriber `note` of bench/src/consume.rs, on the library.

import { z } from "zod";

import { postgres } from "../../libraries/typescript/src/adapters/pg.ts";
import { event, service } from "../../libraries/typescript/src/index.ts";

const Happened = event("bench.happened", z.object({ id: z.guid(), text: z.string() }), { key: "id" });
const Noted = event("bench.noted", z.object({ id: z.guid() }), { key: "id" });

const mesh = service("bench", { db: postgres });

mesh.subscriber("note", Happened, { publishes: [Noted], batch: 256 }, async (tx, { id }) => {
  // With a name, the statement is prepared once on each connection, as Rust's is.
  await tx.db.query({ name: "note", text: "update account set balance = balance + 1 where id = $1" }, [id]);
  tx.publish(Noted, { id });
});

await mesh.main();
