"""The events of the probe."""

from sagamesh import Event, Personal, downcast, upcast


class Keyed(Event, key="id"):
    id: str


class WorkRequested(Keyed, service="probe", entry=True):
    how: str


class BatchRequested(Keyed, service="probe", entry=True):
    how: str


class WorkDone(Keyed, service="probe", end=True):
    pass


class ParcelWeighed(Keyed, service="probe", entry=True, end=True):
    kilos: int


class ParcelWeighedV2(Keyed, service="probe", major=2, entry=True, end=True, offered=True):
    grams: int


@upcast
def in_grams(old: ParcelWeighed) -> ParcelWeighedV2:
    return ParcelWeighedV2(id=old.id, grams=old.kilos * 1000)


@downcast
def in_kilos(new: ParcelWeighedV2) -> ParcelWeighed:
    return ParcelWeighed(id=new.id, kilos=new.grams // 1000)


class OrderPlaced(Keyed, service="probe", entry=True):
    phone: Personal[str]
    wait_ms: int


class PartDone(Keyed, service="probe"):
    part: str


class OrderExpired(Keyed, service="probe", offered=True):
    pass


class OrderCompleted(Keyed, service="probe", end=True):
    pass


class OrderCancelled(Keyed, service="probe", end=True):
    pass


class PartUndone(Keyed, service="probe"):
    part: str


class SeatHeld(Keyed, service="probe", entry=True):
    pass


class HoldExpired(Keyed, service="probe"):
    pass


class HoldConfirmed(Keyed, service="probe", end=True):
    pass


class HoldReleased(Keyed, service="probe", end=True):
    pass


class ClockTicked(Keyed, service="probe", entry=True, end=True):
    pass
