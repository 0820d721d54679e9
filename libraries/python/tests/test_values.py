"""A value reads back equal, or is refused where it is written."""

import json
import math
import os
import shutil
import subprocess
from datetime import date, datetime
from pathlib import Path
from typing import Annotated, Any, Generic, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from pydantic import (
    AliasChoices,
    BaseModel,
    Field,
    NaiveDatetime,
    RootModel,
    ValidationError,
    WithJsonSchema,
    computed_field,
    create_model,
)
from pydantic.json_schema import GenerateJsonSchema

from generated import FAULTY, ID, ORDINARY, Generator
from released import released_shop
from sagamesh import Effects, Event, Join, Model, Personal, Reject, Saga, Service, step
from sagamesh._contracts import describe_event
from sagamesh._events import decode, encode, info
from sagamesh._http import encode_reply
from sagamesh._personal import has_unnamed_mark, personal_fields
from sagamesh._state import load, store
from sagamesh.psycopg import Psycopg

SEED = int(os.environ.get("SEED", "75"))
T = TypeVar("T")
MANIFEST = """[project]
name = "shop"
[services.shop]
command = ["none"]
describe = ["sh", "-c", "cp description.json $MESH_DESCRIPTION"]
subscribers = "subscribers.toml"
"""


class Keyed(Event, key="id"):
    id: UUID = Field(description="The key.")


def meshctl(project: Path, line: str) -> subprocess.CompletedProcess[str]:
    command = [os.environ.get("MESHCTL", "meshctl"), *line.split()]
    return subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)


def sync(project: Path, service: Service[Any]) -> subprocess.CompletedProcess[str]:
    (project / "mesh.toml").write_text(MANIFEST)
    (project / "description.json").write_text(json.dumps(service.describe()))
    return meshctl(project, "sync")


def event_of(annotation: Any) -> type[Keyed]:
    return create_model("Paid", __base__=Keyed, __cls_kwargs__={"service": "shop"}, amount=(annotation, ...))


def saga_of(annotation: Any) -> type[Saga]:
    return create_model("Order", __base__=Saga, amount=(annotation, None))


def test_ordinary_types_read_back_equal_keep_their_marks_and_have_contracts_for_the_same_values(tmp_path: Path) -> None:
    generator, service = Generator(SEED), Service("shop", Psycopg())
    pairs = [[generator.around(it, 2) for it in (leaf, generator.random.choice(ORDINARY))] for leaf in ORDINARY]
    cases = [generator.model(pair, Keyed, service="shop") for pair in pairs]
    service.publisher("all", *(it.annotation for it in cases))
    synced = sync(tmp_path, service)
    assert (synced.returncode, synced.stderr) == (0, "")
    listed = json.loads((tmp_path / "contracts/personal.json").read_text())["fields"]
    assert sorted(listed) == sorted(name for it in cases for name in it.marked)
    assert meshctl(tmp_path, "check --only contracts").returncode == 0

    refused = set()
    for case in cases:
        event, saga, name = case.annotation, saga_of(case.annotation), info(case.annotation).qualified_name
        samples = tmp_path / f"contracts/schemas/{name}/v1/samples"
        decode(event, f"{name}.v1", json.loads((samples / "first.json").read_text()))
        for index, given in enumerate(case.good):
            value = event.model_validate_json(json.dumps(given | {"id": ID}))
            assert decode(event, f"{name}.v1", encode(value)) == value
            state = saga.model_validate({"amount": value})
            assert load(saga, store(state), 1) == state
            (samples / f"good{index}.json").write_text(json.dumps(encode(value)))
        for index, given in enumerate(case.bad):
            (samples / f"bad{index}.json").write_text(text := json.dumps(given | {"id": ID}))
            refused.add(f"{name}/v1/samples/bad{index}.json")
            with pytest.raises(ValidationError):
                event.model_validate_json(text)
    findings = json.loads(meshctl(tmp_path, "check --only contracts --json").stdout)["contracts"]["findings"]
    assert {it["subject"] for it in findings if it["rule"] == "sample-invalid"} == refused


def test_a_value_that_would_be_altered_is_refused_at_any_depth_and_so_is_its_type() -> None:
    generator = Generator(SEED)
    for index, leaf in enumerate(FAULTY * 3):
        case = generator.around(leaf, index % 3)
        event, saga, text = (
            event_of(case.annotation),
            saga_of(case.annotation),
            json.dumps({"id": ID, "amount": case.good[0]}),
        )
        with pytest.raises(Reject, match=r"the new shop\.paid\.v1: `amount"):
            encode(event.model_validate_json(text))
        assert any(
            it["field"].startswith("amount") and not it.get("advice") for it in describe_event(event)["problems"]
        )
        state = saga.model_validate_json(text)
        if leaf in FAULTY[-3:]:
            assert load(saga, store(state), 1) == state
        else:
            with pytest.raises(Reject, match="the new state: `amount"):
                store(state)


class Address(Model):
    street: str


class Flat(Address):
    floor: int


def joined(*parts: Any) -> Join[Any]:
    join = Join[Any]()
    join.start(parts)
    return join


@pytest.mark.parametrize(
    ("annotation", "value"),
    [
        (dict[str, Any], {"at": date(2031, 5, 6)}),
        (dict[str, Any], {"pair": (1, 2)}),
        (Address, Flat(street="Elm", floor=2)),
        (float | None, math.nan),
        (Join[str], joined(UUID(ID))),
    ],
)
def test_what_a_type_cannot_foresee_is_refused_where_it_is_written(annotation: Any, value: Any) -> None:
    with pytest.raises(Reject, match="the new state: `amount"):
        store(saga_of(annotation).model_construct(amount=value))


def test_another_spelling_of_a_value_is_stored() -> None:
    assert store(saga_of(UUID).model_construct(amount=ID)) == {"amount": ID}
    repeated_hour = datetime(2031, 10, 26, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    state = saga_of(datetime).model_construct(amount=repeated_hour)
    assert store(state) == {"amount": "2031-10-26T02:30:00+02:00"}


class Average(BaseModel):
    value: float


@pytest.mark.parametrize("body", [{"average": math.nan}, [math.inf], Average(value=math.nan)])
def test_a_reply_has_no_number_that_json_lacks(body: Any) -> None:
    with pytest.raises(ValueError, match="not finite"):
        encode_reply(body)


def test_a_time_without_a_zone_gets_advice_or_is_refused() -> None:
    problems = [describe_event(event_of(it))["problems"] for it in (datetime, NaiveDatetime)]
    assert [(it["field"], it["advice"]) for [it] in problems] == [("amount", True), ("amount", False)]


class Pair(NamedTuple):
    name: Personal[str]


class Box(BaseModel, Generic[T]):
    content: T


class Person(BaseModel):
    pair: Pair
    box: Box[Personal[str]]
    root: RootModel[Personal[str]]
    described: Annotated[Personal[str], WithJsonSchema({})]
    phone: Personal[str] = Field(validation_alias=AliasChoices("tel", "mobile"))
    metadata: Personal[Address]
    plain: Address
    friends: list["Person"]

    @computed_field
    def initials(self) -> Personal[str]:
        return ""


def test_a_mark_holds_wherever_its_type_is_used() -> None:
    written = ["content", "described", "initials", "metadata", "pair", "phone", "root"]
    assert personal_fields(Person) == written
    assert personal_fields(Person, in_request=True) == sorted([*written, "mobile", "tel"])
    assert personal_fields(Personal[Address]) == ["street"]
    assert (has_unnamed_mark(Personal[str]), has_unnamed_mark(Personal[Address])) == (True, False)


def test_a_project_of_0_2_0_keeps_its_contracts_and_gets_warnings_where_a_new_one_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The contracts were recorded with Pydantic 2.14. Unlike 2.12, it has no pattern for a decimal that is written.
    own = GenerateJsonSchema.decimal_schema

    def as_recorded(generator: GenerateJsonSchema, schema: Any) -> dict[str, Any]:
        return {"type": "string"} if generator.mode == "serialization" else own(generator, schema)

    monkeypatch.setattr(GenerateJsonSchema, "decimal_schema", as_recorded)
    refusal = sync(tmp_path, released_shop.mesh)
    shutil.copytree(Path(__file__).parent / "released/0.2.0", tmp_path, dirs_exist_ok=True)
    before = {it: it.read_text() for it in (tmp_path / "contracts/schemas").rglob("*.json")}
    warning = sync(tmp_path, released_shop.mesh)
    assert (refusal.returncode, warning.returncode) == (2, 0), warning.stderr
    assert {it: it.read_text() for it in (tmp_path / "contracts/schemas").rglob("*.json")} == before
    for field in [
        "v1: `amount`",
        "v1: `policies.0.keep_days`",
        "v1: `currency` has a pattern with a flag",
        "bill: `fee`",
    ]:
        assert field in refusal.stderr and field in warning.stderr
    assert json.loads((tmp_path / "contracts/personal.json").read_text())["fields"] == ["phone", "size"]
    assert meshctl(tmp_path, "check --only contracts").returncode == 0


class Opened(Keyed, service="bank"): ...


class Stepped(Saga):
    @step()
    def opened(self, effects: Effects, event: Opened) -> None: ...


def test_a_state_changes_only_with_a_new_version_and_an_upcast(tmp_path: Path) -> None:
    def refusal(fields: dict[str, Any], **options: Any) -> str:
        service = Service("shop", Psycopg())
        service.saga(create_model("Order", __base__=Stepped, __cls_kwargs__=options, **fields))
        synced = sync(tmp_path, service)
        return synced.stderr if synced.returncode else ""

    parts, notes = (Join[int], Join()), (list[str] | None, None)
    assert refusal({"parts": parts, "notes": notes}) == ""
    assert refusal({"parts": parts, "remarks": (list[str] | None, Field([], alias="notes"))}) == ""
    renamed = {"parts": parts, "remarks": notes}
    edits: list[tuple[dict[str, Any], str]] = [
        (renamed, "state.notes was removed; state.remarks was added"),
        ({"parts": (Join[str], Join()), "notes": notes}, 'state.parts.done[]: type was "integer" and is "string"'),
        ({"parts": parts, "notes": (list[str], Field(default_factory=list))}, "state.notes was optional and is"),
    ]
    for fields, change in edits:
        assert change in refusal(fields)
    assert "no upcast from version 1" in refusal(renamed, version=2)
    assert refusal(renamed, version=2, upcasts={1: lambda stored: stored}) == ""
