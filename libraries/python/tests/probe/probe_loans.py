"""A loan passes through every kind of handler that writes rows: a request, a call's result and a saga's steps."""

from datetime import timedelta
from typing import Any

from pydantic import BaseModel

from probe_events import Keyed
from sagamesh import Call, GaveUp, Reject, Reply, Saga, Service, Tx, step


class LoanAsked(Keyed, service="probe", entry=True):
    how: str


class LoanScored(Keyed, service="probe"):
    how: str


class LoanExpired(Keyed, service="probe"):
    how: str


class LoanSigned(Keyed, service="probe"):
    loan: str


class LoanGranted(Keyed, service="probe", end=True):
    pass


class LoanInsured(Keyed, service="probe", entry=True, end=True):
    pass


class Score(BaseModel):
    score: int


def declare(service: Service[Any], rows: Any) -> None:
    def refuse_until_fixed(db: Any, loan: LoanAsked | LoanScored, at: str) -> None:
        if loan.how == at and rows.find(db, "fixed", loan.id) is None:
            raise Reject("the probe refuses")

    @service.operation("POST /loans", batch=64)
    def ask_loan(tx: Tx[Any, LoanAsked], asked: LoanAsked) -> Reply:
        rows.add(tx.db, "loan", asked.id, asked.how)
        tx.publish(asked)
        return Reply.accepted({"ticket": tx.derive_id("ticket")})

    @service.redo(ask_loan)
    def ask_again(tx: Tx[Any, LoanAsked], asked: LoanAsked) -> Reply:
        return ask_loan(tx, LoanAsked(id=asked.id, how="drifted") if asked.how == "drift" else asked)

    def record_score(tx: Tx[Any, LoanScored | LoanInsured], asked: LoanAsked, result: Score) -> None:
        rows.add(tx.db, "score", asked.id, str(result.score))
        tx.publish(LoanScored(id=asked.id, how=asked.how))
        if asked.how == "insured":
            tx.start_flow(LoanInsured(id=f"policy-{asked.id}"))
        refuse_until_fixed(tx.db, asked, "record")

    def skip_score(tx: Tx[Any, LoanScored], asked: LoanAsked, gave_up: GaveUp) -> None:
        rows.add(tx.db, "unscored", asked.id, gave_up.idempotency_key)
        tx.publish(LoanScored(id=asked.id, how=gave_up.error))
        refuse_until_fixed(tx.db, asked, "outage-and-bug")

    @service.call(record=record_score, give_up=skip_score, rate_limit="100/s")
    def score_loan(call: Call, asked: LoanAsked) -> Score:
        if asked.how.startswith("outage"):
            raise Reject(f'"100%" down for {call.idempotency_key}')
        return Score(score=7)

    @service.operation("POST /signatures", only_publishes=True, batch=64)
    def sign_loan(tx: Tx[Any, LoanSigned], signed: LoanSigned) -> Reply:
        tx.continue_flow(signed.loan)
        tx.publish(signed)
        return Reply.accepted({"id": signed.id})

    @service.saga
    class Loan(Saga):
        id: str = ""
        is_signed: bool = False

        def has_ended(self) -> bool:
            return self.is_signed

        @step()
        def scored(self, tx: Tx[Any, LoanExpired], scored: LoanScored) -> None:
            self.id = scored.id
            rows.add(tx.db, "offer", scored.id, "")
            tx.schedule(LoanExpired(id=scored.id, how=scored.how), timedelta(minutes=15))
            refuse_until_fixed(tx.db, scored, "step")

        @step(key="loan")
        def signed(self, tx: Tx[Any, LoanGranted], signed: LoanSigned) -> None:
            self.id = self.id or signed.loan
            self.is_signed = True
            rows.add(tx.db, "signed", self.id, "")
            tx.publish(LoanGranted(id=self.id))

    service.flow("loan", entry=LoanAsked, ends=[LoanGranted])
