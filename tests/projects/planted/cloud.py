"""Keeps each team's quota, and has a provider create the machines."""

import os

import psycopg
from sagamesh import Call, Service
from sagamesh.psycopg import Psycopg, Tx

import events as ev
from events import BUGS

service = Service("cloud", Psycopg(), events=ev, schema="cloud.sql")
CHANGE_QUOTA = "update quota set used = used + %s, changes = changes + 1, changed_at = now() where team = %s"


# With one attempt, a rollback by `explore` makes a dead letter, which must leave no trace either.
@service.subscriber(attempts=1)
def reserve_quota(tx: Tx[ev.QuotaReserved], event: ev.EnvRequested) -> None:
    if "connection" in BUGS:
        with psycopg.connect(os.environ["MESH_DATABASE_URL"]) as other:
            other.execute("update quota set changed_at = now()")
    tx.db.execute(CHANGE_QUOTA, [event.cpus, event.team])
    tx.db.execute("insert into share values (%s, %s, %s)", [event.env, event.team, event.cpus])
    tx.db.execute("insert into journal (env, entry) values (%s, 'quota')", [event.env])
    tx.publish(ev.QuotaReserved(env=event.env))


@service.subscriber()
def release_quota(tx: Tx[ev.QuotaReleased], event: ev.QuotaUnneeded) -> None:
    for team, cpus in tx.db.execute("delete from share where env = %s returning team, cpus", [event.env]):
        tx.db.execute(CHANGE_QUOTA, [-1 if "amount" in BUGS else -cpus, team])
    tx.publish(ev.QuotaReleased(env=event.env))


def note_vm(tx: Tx[ev.VmCreated | ev.VmRefused], event: ev.EnvRequested, is_created: bool) -> None:
    if not is_created:
        return tx.publish(ev.VmRefused(env=event.env))
    cpus = event.cpus
    if "invoice" in BUGS:
        # The share is there only if the quota was reserved first.
        cpus = sum(share for (share,) in tx.db.execute("select cpus from share where env = %s", [event.env]))
    tx.db.execute("insert into invoice (env, cents) values (%s, %s)", [event.env, 500 * cpus])
    tx.db.execute("insert into journal (env, entry) values (%s, 'vm')", [event.env])
    tx.publish(ev.VmCreated(env=event.env, cents=500 * cpus))


@service.call(record=note_vm)
def create_vm(call: Call, event: ev.EnvRequested) -> bool:
    return True


@service.subscriber()
def delete_vm(tx: Tx[ev.VmDeleted], event: ev.VmUnneeded) -> None:
    tx.publish(ev.VmDeleted(env=event.env))


if __name__ == "__main__":
    service.main()
