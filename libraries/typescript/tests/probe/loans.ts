// A loan passes through every kind of handler that writes rows: a request, a call's result and a saga's steps.

import { z } from "zod";

import { event, Reject, Reply, type Service, type Tx } from "../../src/index.ts";
import type { Rows } from "./service.ts";

const loan = z.object({ id: z.string(), how: z.string() });
const LoanAsked = event("loan_asked", loan, { key: "id", entry: true });
const LoanScored = event("loan_scored", loan, { key: "id" });
const LoanExpired = event("loan_expired", loan, { key: "id" });
const LoanSigned = event("loan_signed", z.object({ id: z.string(), loan: z.string() }), { key: "id" });
const LoanGranted = event("loan_granted", z.object({ id: z.string() }), { key: "id", end: true });
const LoanInsured = event("loan_insured", z.object({ id: z.string() }), { key: "id", entry: true, end: true });

export function loans<Db>(service: Service<Db>, { add, find }: Rows<Db>): void {
  async function ask(tx: Tx<Db, typeof LoanAsked>, asked: z.output<typeof loan>) {
    await add(tx.db, "loan", asked.id, asked.how);
    tx.publish(LoanAsked, asked);
    return Reply.accepted({ ticket: tx.deriveId("ticket") });
  }
  async function refuseUntilFixed(db: Db, { id, how }: z.output<typeof loan>, at: string) {
    if (how === at && (await find(db, "fixed", id)) === undefined) throw new Reject("the probe refuses");
  }

  service
    .operation("POST /loans", loan, { name: "ask-loan", publishes: [LoanAsked], batch: 64 }, ask)
    .redo(LoanAsked, (tx, asked) => ask(tx, asked.how === "drift" ? { ...asked, how: "drifted" } : asked));
  service.call(
    "score-loan",
    LoanAsked,
    {
      publishes: [LoanScored, LoanInsured],
      result: z.object({ score: z.int() }),
      rateLimit: "100/s",
      async giveUp(tx, asked, { idempotencyKey, error }) {
        await add(tx.db, "unscored", asked.id, idempotencyKey);
        tx.publish(LoanScored, { id: asked.id, how: error });
        await refuseUntilFixed(tx.db, asked, "outage-and-bug");
      },
    },
    async (call, { how }) => {
      if (how.startsWith("outage")) throw new Reject(`"100%" down for ${call.idempotencyKey}`);
      return { score: 7 };
    },
    async (tx, asked, { score }) => {
      await add(tx.db, "score", asked.id, String(score));
      tx.publish(LoanScored, asked);
      if (asked.how === "insured") tx.startFlow(LoanInsured, { id: `policy-${asked.id}` });
      await refuseUntilFixed(tx.db, asked, "record");
    },
  );
  const signing = { name: "sign-loan", publishes: [LoanSigned], onlyPublishes: true, batch: 64 };
  service.operation("POST /signatures", LoanSigned.schema, signing, (tx, signed) => {
    tx.continueFlow(signed.loan);
    tx.publish(LoanSigned, signed);
    return Reply.accepted();
  });
  service
    .saga("loan", z.object({ id: z.string().default(""), is_signed: z.boolean().default(false) }), {
      endsWhen: (state) => state.is_signed,
    })
    .onWithTx(LoanScored, { publishes: [LoanExpired] }, async (state, tx, scored) => {
      state.id = scored.id;
      await add(tx.db, "offer", scored.id, "");
      tx.schedule(LoanExpired, scored, "15m");
      await refuseUntilFixed(tx.db, scored, "step");
    })
    .onWithTx(LoanSigned, { key: "loan", publishes: [LoanGranted] }, async (state, tx, signed) => {
      state.id ||= signed.loan;
      state.is_signed = true;
      await add(tx.db, "signed", state.id, "");
      tx.publish(LoanGranted, { id: state.id });
    });
  service.flow({ name: "loan", entry: LoanAsked, ends: [LoanGranted] });
}
