"""The events of an environment, which is provisioned and then runs until it is deleted."""

import os

from pydantic import Field
from sagamesh import Event

# The faults that a test has switched on.
BUGS = os.environ.get("BUGS", "").split(",")


class EnvEvent(Event, key="env"):
    env: str = Field(description="The environment's name.")


class EnvRequested(EnvEvent, service="envs", entry=True):
    """A team wants an environment."""

    team: str = Field(description="The team, whose quota it uses.")
    cpus: int = Field(description="Its size.")


class QuotaReserved(EnvEvent, service="cloud", undone_by="quota_released"):
    """The processors count against the team's quota."""


class VmCreated(EnvEvent, service="cloud", undone_by="vm_deleted"):
    """The machine runs."""

    cents: int = Field(default=0, description="Its price.")


class VmRefused(EnvEvent, service="cloud", failure=True):
    """The provider has no machine."""


class EnvReady(EnvEvent, service="envs", rests=True):
    """The team can use the environment."""


class ProvisioningExpired(EnvEvent, service="envs"):
    """The time for building the environment is over."""


class LeaseDue(EnvEvent, service="envs"):
    """The lease of the machine runs out."""


class LeaseRenewed(EnvEvent, service="envs"):
    """The machine is kept for another day."""


class DeletionRequested(EnvEvent, service="envs"):
    """The team no longer needs the environment."""


class VmUnneeded(EnvEvent, service="envs"):
    """The machine has to go."""


class VmDeleted(EnvEvent, service="cloud", undo=True):
    """The machine is gone."""


class QuotaUnneeded(EnvEvent, service="envs"):
    """The quota has to be given back."""


class QuotaReleased(EnvEvent, service="cloud", undo=True):
    """The team has its processors back."""


class EnvDeleted(EnvEvent, service="envs", undo=True, end=True):
    """Nothing is left of the environment."""
