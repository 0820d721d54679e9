"""Answers a question with the result of the SQL function that the question's id names."""

from psycopg import sql

from sagamesh import Event, Service
from sagamesh.psycopg import Psycopg, Tx


class Asked(Event, service="probe", key="id", entry=True):
    """A question about a product."""

    id: str
    product_id: int


class Answered(Event, service="probe", key="id", end=True):
    """The function has returned."""

    id: str
    value: str
    wording: str


service = Service("probe", Psycopg(), schema="tests/probe/incidents.sql")
# A test names its tables here.


@service.operation("POST /questions/{id}/{product_id}")
def ask(tx: Tx[Asked], id: str, product_id: int) -> None:
    tx.publish(Asked(id=id, product_id=product_id))


@service.subscriber(attempts=1)
def answer(tx: Tx[Answered], question: Asked) -> None:
    tx.db.execute("select set_config('app.tenant', 'north', true)")
    call = sql.SQL("select coalesce({}(%s::integer), 'none')").format(sql.Identifier(question.id))
    [(value,)] = tx.db.execute(call, [question.product_id])
    tx.publish(Answered(id=question.id, value=value, wording="first"))


if __name__ == "__main__":
    service.main()
