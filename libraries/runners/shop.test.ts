import { Reject } from "sagamesh";
import { SagaTest, TestBed } from "sagamesh/testing";

import { Expired, service, order, Ordered } from "./shop";

const pen = { name: "pen" };

test("a saga runs in memory", () => {
  const saga = new SagaTest(order).deliver(Ordered, pen).advance("1h");
  expect([saga.state("pen"), saga.published(Expired)]).toStrictEqual([{ count: 1 }, [pen]]);
});

test("handlers run on PostgreSQL", async () => {
  const bed = await TestBed.start(service);
  try {
    await bed.transaction((db) => db.query("create table item as select 'pen' as name"));
    expect((await bed.request("POST /orders", pen)).published(Ordered)).toStrictEqual([pen]);
    await bed.deliver(Ordered, pen);
    await expect(bed.deliver(Ordered, pen)).rejects.toBeInstanceOf(Reject);
  } finally {
    await bed.stop();
  }
}, 120_000);
