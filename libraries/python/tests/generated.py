"""Builds Pydantic types from the parts that users write, each with values that it accepts and refuses."""

import dataclasses
import itertools
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from datetime import date, time, timedelta
from decimal import Decimal
from enum import IntEnum, StrEnum
from random import Random
from typing import Annotated, Any, Literal
from uuid import UUID

from pydantic import (
    UUID4,
    AfterValidator,
    AwareDatetime,
    BaseModel,
    Field,
    HttpUrl,
    PlainSerializer,
    SecretStr,
    StringConstraints,
    create_model,
)
from typing_extensions import TypeAliasType, TypedDict

from sagamesh import Model, Personal

ID = "0198c2f0-7abc-4def-8000-00000000abcd"
TIME = "2031-05-06T07:08:09.120000Z"

# The type checker takes no variable for a type, so types are built through these names.
annotated: Any = Annotated
generic: Any = {"list": list, "tuple": tuple, "dict": dict, "personal": Personal, "literal": Literal}
declare: Any = {"alias": TypeAliasType, "typed_dict": TypedDict}


@dataclass(frozen=True)
class Case:
    annotation: Any
    good: list[Any]
    """JSON that it accepts. The first is as an event holds it."""
    bad: list[Any] = field(default_factory=list)
    marked: list[str] = field(default_factory=list)
    """The fields inside it that are personal."""


class Size(StrEnum):
    SMALL = "small"
    LARGE = "LARGE"


class Level(IntEnum):
    LOW = 1


def _large(number: int) -> int:
    if number <= 500:
        raise ValueError("too small")
    return number


ORDINARY = [
    Case(str, ["text", "", "naïve 🎫"], [1]),
    Case(Annotated[str, Field(min_length=2, max_length=5)], ["ab", "abcde"], ["a", "abcdef"]),
    Case(Annotated[str, StringConstraints(strip_whitespace=True, to_lower=True)], ["ada", " Ada "], [True]),
    Case(Annotated[str, Field(pattern=r"^(SKU|EAN)-\d{4}$")], ["SKU-1234", "EAN-0000"], ["sku-1234", "SKU-123"]),
    Case(Annotated[str, AfterValidator(str.upper)], ["EUR", "eur"], [1]),
    Case(UUID, [ID, ID.upper()], ["0198"]),
    Case(UUID4, [ID], ["uuid"]),
    Case(HttpUrl, ["https://example.org/a?b=c", "https://example.org"], ["no url"]),
    Case(date, ["2028-02-29"], ["2027-02-29", TIME]),
    Case(time, ["23:59:01", "01:02:03.5+02:00"], ["noon"]),
    Case(timedelta, ["PT1H", "-P400DT1.5S", "PT0S"], ["long"]),
    Case(AwareDatetime, [TIME, "2031-05-06T07:08:09+02:00"], ["2031-05-06T07:08:09"]),
    Case(Decimal, ["12.50", "-0.00000001", "1E+3", 7], ["example", "NaN"]),
    Case(Annotated[Decimal, Field(gt=100, max_digits=8, decimal_places=2)], ["100.01"], ["many"]),
    Case(int, [0, -7, 2**53 - 1], [0.5, "one"]),
    Case(Annotated[int, Field(gt=0, le=255)], [1, 255], [0, 256]),
    Case(Annotated[int, Field(ge=100, multiple_of=25)], [100, 125], [75, 101]),
    Case(Annotated[int, AfterValidator(_large)], [501], ["large"]),
    Case(bool, [False, True], [7]),
    Case(Size, ["small", "LARGE"], ["large"]),
    Case(Level, [1], [2]),
    Case(Literal["card", "cash"], ["card", "cash"], ["gold"]),
    Case(int | UUID, [1, ID], ["one"]),
    Case(frozenset[int], [[1, 2], []], [["one"]]),
    Case(dict[int, bool], [{"1": True}], [{"1": 7}]),
]


class Renamed(BaseModel):
    days: int = Field(serialization_alias="keepDays")


class Hidden(BaseModel):
    days: int = Field(default=30, exclude=True)


class Policy(Model):
    days: int | None = 30


# The first value of each does not read back equal from an event. Only a state can hold the last three.
FAULTY = [
    Case(Annotated[int, AfterValidator(lambda euros: euros * 100)], [12]),
    Case(Annotated[int, PlainSerializer(lambda cents: cents // 100, int)], [1250]),
    Case(SecretStr, ["secret"]),
    Case(Renamed, [{"days": 1}]),
    Case(Hidden, [{"days": 1}]),
    Case(Policy, [{"days": None}]),
    Case(list[int | None], [[None]]),
    Case(dict[str, int | None], [{"a": None}]),
]

MISSING = object()


@dataclass(frozen=True)
class _Field:
    name: str
    json_name: str
    case: Case


class Generator:
    def __init__(self, seed: int) -> None:
        self.random, self._numbers = Random(seed), itertools.count()

    def around(self, case: Case, depth: int) -> Case:
        """`case` inside up to `depth` lists, dicts, unions and classes."""
        if depth == 0:
            return case
        inner = self.around(case, depth - 1)
        kind, first = inner.annotation, inner.good[0]

        def each(annotation: Any, wrap: Callable[[Any], Any], *bad: Any) -> Case:
            return Case(annotation, [*map(wrap, inner.good)], [*map(wrap, inner.bad), *bad], inner.marked)

        wrappers: list[Callable[[], Case]] = [
            lambda: each(declare["alias"](self._name("Alias"), kind), lambda it: it),
            lambda: each(annotated[generic["list"][kind], Field(max_length=8)], lambda it: [it, first], [first] * 9),
            lambda: each(generic["tuple"][bool, kind], lambda it: [True, it], [True]),
            lambda: each(generic["dict"][str, kind], lambda it: {"key": it}),
            lambda: self.model([inner], Model if self.random.random() < 0.5 else BaseModel),
            lambda: self._plain_class(inner),
            lambda: self._union(inner),
        ]
        return self.random.choice(wrappers)()

    def model(self, cases: list[Case], base: type[BaseModel], **keywords: Any) -> Case:
        """A model with a field for each case, which may be optional, personal or have an alias."""
        fields = [self._field(it, may_be_missing=True) for it in cases]
        declared: Any = {it.name: (it.case.annotation, None if MISSING in it.case.good else ...) for it in fields}
        model = create_model(
            self._name("Model"), __base__=base, __doc__="A model.", __cls_kwargs__=keywords, **declared
        )
        return self._of_fields(model, fields)

    def _plain_class(self, case: Case) -> Case:
        it, name = self._field(case, may_be_missing=False), self._name("Plain")
        if self.random.random() < 0.5:
            return self._of_fields(dataclasses.make_dataclass(name, [(it.name, it.case.annotation)]), [it])
        return self._of_fields(declare["typed_dict"](name, {it.name: it.case.annotation}), [it])

    def _union(self, case: Case) -> Case:
        def kind(name: str) -> type[BaseModel]:
            tag: Any = annotated[generic["literal"][name], Field(description="Which.")]
            return create_model(self._name("Kind"), __base__=Model, kind=tag)

        some = self.model([case], kind("some"))
        union = annotated[kind("none") | some.annotation, Field(discriminator=self.random.choice(["kind", None]))]
        good, bad = ([it | {"kind": "some"} for it in values] for values in (some.good, some.bad))
        return Case(union, [*good, {"kind": "none"}], bad, some.marked)

    def _field(self, case: Case, *, may_be_missing: bool) -> _Field:
        name = self._name("field")
        json_name = self.random.choice([name, name.upper()])
        if self.random.random() < 0.25:
            case = replace(case, annotation=generic["personal"][case.annotation], marked=[json_name, *case.marked])
        if self.random.random() < 0.4:
            case = replace(
                case, annotation=case.annotation | None, good=[*case.good, MISSING if may_be_missing else None]
            )
        described = Field(description="A field.", alias=None if json_name == name else json_name)
        return _Field(name, json_name, replace(case, annotation=annotated[case.annotation, described]))

    def _of_fields(self, annotation: Any, fields: list[_Field]) -> Case:
        first = {it.json_name: it.case.good[0] for it in fields}
        others = [{it.json_name: self.random.choice(it.case.good) for it in fields} for _ in range(3)]
        good = [{name: it for name, it in value.items() if it is not MISSING} for value in [first, *others]]
        bad = [first | {it.json_name: value} for it in fields for value in it.case.bad]
        return Case(annotation, good, bad, [name for it in fields for name in it.case.marked])

    def _name(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"
