"""Events, their versions, the description, and the errors of wrong declarations."""

import re
import sys
from datetime import timedelta
from typing import Any, Never

import pytest
from pydantic import Field

import sagamesh
import shop
from sagamesh import Call, DeclarationError, Event, Model, Personal, Reject, Service, Step, downcast, upcast
from sagamesh._events import decode, encode, older_versions
from sagamesh.psycopg import AsyncPsycopg, Psycopg, Tx
from shop import Named, Ordered, Stocked


class Address(Model):
    street: Personal[str] = Field(alias="streetName")
    floor: int | None = None


class Shipped(Named, service="shop"):
    kilos: int


class ShippedV2(Named, service="shop", major=2):
    grams: int


class ShippedV3(Named, service="shop", major=3, revision=2, end=True, undone_by="returned"):
    grams: int
    """The weight."""
    phone: Personal[str] | None = None
    stops: tuple[Address, ...] = ()


@upcast
def to_v2(old: Shipped) -> ShippedV2:
    return ShippedV2(name=old.name, grams=old.kilos * 1000)


@upcast
def to_v3(old: ShippedV2) -> ShippedV3:
    return ShippedV3(name=old.name, grams=old.grams)


@downcast
def from_v3(new: ShippedV3) -> ShippedV2:
    return ShippedV2(name=new.name, grams=new.grams)


def test_a_body_has_the_json_names_and_no_nulls() -> None:
    event = ShippedV3(name="pen", grams=5, stops=(Address(streetName="Elm"),))
    assert encode(event) == {"name": "pen", "grams": 5, "stops": [{"streetName": "Elm"}]}
    assert older_versions(event) == [ShippedV2(name="pen", grams=5)]


def test_upcasts_chain_and_new_fields_are_ignored() -> None:
    read = decode(ShippedV3, "shop.shipped.v1", {"name": "pen", "kilos": 2, "added": True})
    assert read == ShippedV3(name="pen", grams=2000)
    with pytest.raises(Reject, match="does not fit Shipped: kilos: Field required"):
        decode(ShippedV3, "shop.shipped.v1", {"name": "pen"})


def test_the_description_follows_from_the_annotations() -> None:
    service = Service("shop", Psycopg(), events=sys.modules[__name__])

    @service.subscriber(batch=8, backoff=timedelta(seconds=2))
    def count_parcels(tx: Tx[Stocked], event: ShippedV3) -> None:
        pass

    service.flow("order", entry=Ordered, ends=[Stocked], steps=[Step(Ordered, expect=[Stocked])])
    described = service.describe()
    events, [subscriber] = {event.pop("type"): event for event in described["events"]}, described["subscribers"]
    # Version 1 is only upcast from.
    assert sorted(events) == ["shop.ordered.v1", "shop.shipped.v2", "shop.shipped.v3", "shop.stocked.v1"]
    schema = events["shop.shipped.v3"].pop("schema")
    assert events["shop.shipped.v3"].pop("sample")["stops"] == [{"streetName": "example", "floor": 2}]
    assert (schema["required"], schema["properties"]["grams"]["description"]) == (["name", "grams"], "The weight.")
    assert events["shop.shipped.v3"] == {
        "revision": 2,
        "key": "name",
        "outcome": ["effect", "end"],
        "undone_by": "shop.returned",
        "personal": ["phone", "streetName"],
    }
    assert subscriber == {
        "name": "count-parcels",
        "event": "shop.shipped.v3",
        "older_majors": [1, 2],
        "reads": schema,
        "publishes": ["shop.stocked.v1"],
        "mode": "claim",
        "batch": 8,
        "backoff": "2000ms",
    }
    step = {"after": "shop.ordered", "expect": ["shop.stocked"], "within_seconds": 30, "owner": "shop"}
    assert described["flows"] == [
        {"name": "order", "entry": "shop.ordered", "terminal": ["shop.stocked"], "steps": [step]}
    ]


def test_marks_routes_and_a_deadline_are_described() -> None:
    class Held(Named, service="desk", entry=True, rests=True):
        pass

    class Dropped(Named, service="desk", revision=2, offered=True):
        pass

    class Refunded(Named, service="desk", end=True, after_end=True):
        pass

    service = Service("desk", Psycopg())
    service.publisher("webhook", Held, Refunded, route="POST /webhook")
    service.flow("order", entry=Held, ends=[Refunded], within=timedelta(days=2))

    @service.subscriber()
    def drop(tx: Tx[Refunded], event: Dropped) -> None:
        tx.publish(Refunded(name=event.name))

    described = service.describe()
    assert described["roles"] == {
        "rests": ["desk.held.v1"],
        "after_end": ["desk.refunded.v1"],
        "offered": [{"event": "desk.dropped.v1", "key": "name", "revision": 2, "older_majors": []}],
        "routes": {"webhook": "POST /webhook"},
    }
    assert "desk.dropped.v1" in [event["type"] for event in described["events"]]
    step = {"after": "desk.held", "expect": ["desk.refunded"], "within_seconds": 172_800, "owner": "desk"}
    assert described["flows"][0]["steps"] == [step]


def the_type_checker_refuses(service: Service[Never], tx: Tx[Stocked], bare: Tx, call: Call[Stocked]) -> None:
    """Strict mypy reports an `ignore` that is not needed, so each line is a test of the types."""
    tx.publish(Ordered(name="pen"))  # type: ignore[arg-type]
    bare.publish(Stocked(name="pen"))  # type: ignore[arg-type]
    tx.db.add(1)  # type: ignore[attr-defined]
    call.db.execute("")  # type: ignore[attr-defined]
    service.subscriber(attempt=1)  # type: ignore[call-arg]

    @Service("shop", AsyncPsycopg()).subscriber()  # type: ignore[arg-type]
    async def on_another_adapter(tx: Tx, event: Ordered) -> None:
        pass


@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("class A(Event, service='shop'): id: str", "A: add `key=`, with one of its required fields (id)"),
        ("class A(Event, service='shop', key='di'): id: str", "A: the key 'di' is not one of its required fields"),
        ("class A(Event, service='shop', key='id'): id: Personal[str]", "A.id is the key"),
        ("class A(Named, service='shop', end=True, rests=True): pass", "A: a flow that has ended waits for nobody"),
        ("service.flow('a', entry=Ordered, ends=[], within=timedelta(1))", "the flow a has a deadline and no end"),
        ("class A(Named, service='Shop'): pass", "A: the service 'Shop' must be"),
        ("class A(Named, service='shop'): note: str | None", "A.note needs `= None`"),
        ("@upcast\ndef f(old: Ordered) -> Stocked: pass", "f: annotate its parameter and result with versions of one"),
        ("@service.subscriber\ndef f(tx: Tx, event: Ordered): pass", "write `@service.subscriber()`"),
        ("@service.subscriber()\ndef f(tx, event: Ordered): pass", "f: annotate its first parameter with `Tx[A | B]`"),
        (
            "@service.subscriber()\ndef f(tx: Tx, event): pass",
            "f: give it one more parameter, annotated with its event",
        ),
        ("@service.subscriber()\ndef f(tx: Tx, event: dict): pass", "f: dict is no event"),
        ("@service.subscriber()\ndef f(tx: Tx, event: Named): pass", "f: Named names no publisher"),
        ("@service.subscriber()\ndef f(tx: Tx, event: 'Later'): pass", "f: name 'Later' is not defined"),
        ("@service.subscriber()\ndef f(tx: Tx, event: Ordered | Stocked): pass", "f can consume only one event"),
        ("@service.subscriber()\ndef f(tx: Generic[Stocked], event: Ordered): pass", "f: import Tx from your adapter"),
        ("@service.subscriber()\nasync def f(tx: Tx, event: Ordered): pass", "f is async, and Psycopg blocks"),
        ("@service.subscriber(publishes=[])\ndef f(tx: Tx, event: Ordered): pass", "there is no option `publishes`"),
        ("service.publisher('a'); service.publisher('a')", "shop has two handlers named a"),
        ("Service('bank', Psycopg()).publisher('a', Ordered)", "cannot publish Ordered, which belongs to shop"),
        ("@service.operation('GET /a')\ndef f(tx: Tx): pass", "'GET /a' is no route of an operation"),
        ("@service.operation('POST /a/{id}')\ndef f(tx: Tx): pass", "f needs the parameter `id`"),
        ("@service.operation('POST /a')\ndef f(tx: Tx, a: int, b: int): pass", "a and b are not in POST /a"),
        ("@service.saga\nclass A(Saga): count: int", "A.count needs a default"),
        ("@service.saga\nclass A(Saga): pass", "A has no step"),
    ],
)
def test_a_wrong_declaration_is_refused_with_its_remedy(code: str, message: str) -> None:
    names: dict[str, Any] = {**vars(sagamesh), **vars(shop), "Event": Event, "Generic": sagamesh.Tx}
    with pytest.raises(DeclarationError, match=re.escape(message)):
        exec(
            code, names | {"service": Service("shop", Psycopg()), "Tx": Tx, "Psycopg": Psycopg, "timedelta": timedelta}
        )
