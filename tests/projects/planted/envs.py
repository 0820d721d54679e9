"""Builds each environment, renews its lease, and takes it down: first the machine, and then the quota."""

import os
from datetime import timedelta
from typing import Literal

import psycopg
from pydantic import BaseModel
from sagamesh import Effects, Saga, Service, step
from sagamesh.psycopg import Psycopg, Tx

import events as ev
from events import BUGS

service = Service("envs", Psycopg(), events=ev)
Next = ev.EnvReady | ev.LeaseDue | ev.VmUnneeded | ev.QuotaUnneeded | ev.EnvDeleted
Part = Literal["asked", "held", "unneeded", "gone"]


class Wish(BaseModel):
    team: str
    cpus: int


@service.operation("POST /envs/{env}", only_publishes=True)
def request_env(tx: Tx[ev.EnvRequested], env: str, wish: Wish) -> None:
    if "request" in BUGS:
        with psycopg.connect(os.environ["MESH_DATABASE_URL"]) as other:
            other.execute("insert into wish values (%s)", [env])
    tx.publish(ev.EnvRequested(env=env, team=wish.team, cpus=wish.cpus))


@service.operation("POST /envs/{env}/delete", only_publishes=True)
def delete_env(tx: Tx[ev.DeletionRequested], env: str) -> None:
    tx.publish(ev.DeletionRequested(env=env))


@service.saga
class Env(Saga):
    stage: Literal["building", "ready", "stopping", "deleted"] = "building"
    quota: Part = "asked"
    vm: Part = "asked"

    @step()
    def requested(self, effects: Effects[ev.ProvisioningExpired], event: ev.EnvRequested) -> None:
        effects.schedule(ev.ProvisioningExpired(env=event.env), timedelta(minutes=30))

    @step()
    def quota_answered(self, effects: Effects[Next], event: ev.QuotaReserved | ev.QuotaReleased) -> None:
        self.quota = "held" if isinstance(event, ev.QuotaReserved) else "gone"
        if "stall" not in BUGS or self.stage != "building":
            self.go_on(effects, event.env)

    @step()
    def vm_answered(self, effects: Effects[Next], event: ev.VmCreated | ev.VmRefused | ev.VmDeleted) -> None:
        self.vm = "held" if isinstance(event, ev.VmCreated) else "gone"
        if self.vm == "gone" and self.stage == "building":
            self.stage = "stopping"
        self.go_on(effects, event.env)

    @step()
    def stopped(self, effects: Effects[Next], event: ev.DeletionRequested | ev.ProvisioningExpired) -> None:
        may_stop_running = isinstance(event, ev.DeletionRequested) or "deadline" in BUGS
        if self.stage == "building" or (self.stage == "ready" and may_stop_running):
            self.stage = "stopping"
            self.go_on(effects, event.env)

    @step(recurring=True)
    def renewed(self, effects: Effects[ev.LeaseRenewed | ev.LeaseDue], event: ev.LeaseDue) -> None:
        if self.stage == "ready" or "renewal" in BUGS:
            effects.publish(ev.LeaseRenewed(env=event.env))
            effects.schedule(ev.LeaseDue(env=event.env), timedelta(days=1))

    def go_on(self, effects: Effects[Next], env: str) -> None:
        if self.stage == "building" and self.quota == self.vm == "held":
            self.stage = "ready"
            effects.publish(ev.EnvReady(env=env))
            effects.schedule(ev.LeaseDue(env=env), timedelta(days=1))
        if self.stage != "stopping":
            return
        if self.quota == "held" and (self.vm == "gone" or "sequence" in BUGS):
            self.quota = "unneeded"
            effects.publish(ev.QuotaUnneeded(env=env))
        if self.vm == "held":
            self.vm = "unneeded"
            effects.publish(ev.VmUnneeded(env=env))
        if self.quota == self.vm == "gone":
            self.stage = "deleted"
            effects.publish(ev.EnvDeleted(env=env))


if __name__ == "__main__":
    service.main()
