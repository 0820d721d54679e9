from app import Delivery, app, pool, serve, signed
from events.credits_credit_granted_v1 import CreditGranted
from events.credits_voucher_issued_v1 import VoucherIssued
from events.members_member_activated_v1 import MemberActivated
from events.members_member_joined_v1 import MemberJoined


@app.post("/events/grant-credit", dependencies=[signed])
def grant_credit(event: Delivery[MemberJoined]) -> None:
    body = CreditGranted(member_id=event.data.member_id, cents=500)
    with pool.connection() as tx:
        if tx.execute("select mesh.claim(%s)", [event.delivery]).fetchone() != (True,):
            return
        tx.execute("insert into credit (member_id, cents) values (%s, %s)", [body.member_id, body.cents])
        tx.execute("select mesh.publish('credits.credit_granted.v1', %s, %s)", [event.subject, body.model_dump_json()])


@app.post("/events/issue-voucher", dependencies=[signed])
def issue_voucher(event: Delivery[MemberActivated]) -> dict[str, object]:
    return {"type": "credits.voucher_issued.v1", "data": VoucherIssued(member_id=event.data.member_id)}


if __name__ == "__main__":
    serve()
