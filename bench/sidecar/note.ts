// The subscriber `note` of bench/src/consume.rs, on the example's web server and pool.

import { app, serve, sql, type Delivery } from "./app.ts";

type Happened = Delivery<{ id: string }>;

app.post<Happened>("/events/transaction", async ({ body: { delivery, data: { id } } }) => {
  await sql.begin(async (tx) => {
    const [{ claim }] = await tx`select mesh.claim(${delivery})`;
    if (!claim) return;
    await tx`update account set balance = balance + 1 where id = ${id}`;
    await tx`select mesh.publish('bench.noted.v1', ${id}, ${tx.json({ id })})`;
  });
});

app.post<Happened>("/events/statement", async ({ body: { delivery, data: { id } } }) => {
  await sql`
    with claimed as materialized (select where mesh.claim(${delivery})),
         updated as (update account set balance = balance + 1 from claimed where id = ${id})
    select mesh.publish('bench.noted.v1', ${id}, ${sql.json({ id })}) from claimed`;
});

await serve();
