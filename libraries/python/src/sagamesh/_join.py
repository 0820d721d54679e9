"""A join: the value in a saga's state that counts the answers of its parts."""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, field, replace
from typing import Any, Generic, Literal, get_args

from pydantic import GetCoreSchemaHandler
from pydantic_core import core_schema, to_jsonable_python
from typing_extensions import TypedDict, TypeVar

from ._errors import Reject

Part = TypeVar("Part", bound=Hashable, default=str)
Given = TypeVar("Given", bound=Hashable)
Status = Literal["open", "completed", "failed"]

PARTS_MAX = 1_000


@dataclass(frozen=True)
class Decision(Generic[Part]):
    """The consequences of one call of a `Join`. No later call repeats them."""

    ask: list[Part] = field(default_factory=list)
    """The parts to ask for an answer. Only `start` has any."""
    completed: bool = False
    failed: bool = False
    undo: list[Part] = field(default_factory=list)
    unknown: list[Part] = field(default_factory=list)
    """The parts that answered, and that the join was not given."""


class _Stored(TypedDict, Generic[Part]):
    status: Status
    waiting: list[Part] | None
    done: list[Part]
    refused: list[Part]


class Join(Generic[Part]):
    """Waits for several parts. A part is a string, or any hashable value that Pydantic can store.

    The join completes when every part is done, and fails at a refusal or a cancellation. A failed join has each part
    that is done undone once, also one that answers afterwards. `Join()` gets its parts later, from `start`.
    """

    # No dataclass, because Pydantic would store a generic one by its attributes.
    def __init__(self) -> None:
        self._status: Status = "open"
        self._waiting: set[Part] | None = None
        self._done: set[Part] = set()
        self._refused: set[Part] = set()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Join) and vars(self) == vars(other)

    def __repr__(self) -> str:
        return f"Join({self._store()})"

    @staticmethod
    def of(first: Given, *others: Given) -> "Join[Given]":
        """A join whose parts are always the same, as the default of a saga's field. It needs no `start`."""
        join: Join[Given] = Join()
        join.start([first, *others])
        return join

    def start(self, parts: Iterable[Part]) -> Decision[Part]:
        """Gives the join its parts. The same ones again do nothing, and others reject the delivery."""
        given = set(parts)
        if len(given) > PARTS_MAX:
            remedy = "split them into groups, with a saga key for each"
            raise Reject(f"the join has {len(given)} parts, and the limit is {PARTS_MAX}: {remedy}")
        if self._waiting is not None:
            if given != set(self.parts):
                raise Reject("the join has other parts already: use a second join for these")
            return Decision()
        answered = self._done | self._refused
        self._waiting = given - answered
        self._done &= given
        self._refused &= given
        decision: Decision[Part]
        if self.has_failed:
            decision = Decision(undo=_sorted(self._done))
        elif self._refused:
            decision = self.cancel()
        else:
            decision = replace(self._complete(), ask=self.waiting)
        return replace(decision, unknown=_sorted(answered - given))

    def done(self, part: Part) -> Decision[Part]:
        """Notes that a part has succeeded."""
        if not self._accept(part):
            return Decision(unknown=[part])
        counts = part not in self._done and self._waiting is not None
        self._done.add(part)
        if not counts:
            return Decision()
        return Decision(undo=[part]) if self.has_failed else self._complete()

    def refused(self, part: Part) -> Decision[Part]:
        """Notes that a part has refused, which fails the join unless it has ended."""
        if not self._accept(part):
            return Decision(unknown=[part])
        self._refused.add(part)
        return Decision() if self._waiting is None else self.cancel()

    def cancel(self) -> Decision[Part]:
        """Fails the join unless it has ended, as for a deadline or a cancellation that may come too late."""
        return Decision() if self.has_completed else self.compensate()

    def compensate(self) -> Decision[Part]:
        """Fails the join even if it has completed, as when a later stage of the saga has failed."""
        if self.has_failed:
            return Decision()
        self._status = "failed"
        # Before the parts are given, an answer may be that of an unknown part.
        return Decision(failed=True, undo=[] if self._waiting is None else _sorted(self._done))

    @property
    def has_completed(self) -> bool:
        return self._status == "completed"

    @property
    def has_failed(self) -> bool:
        return self._status == "failed"

    @property
    def has_ended(self) -> bool:
        """Whether it has completed or failed. Parts of a failed join may still answer."""
        return self._status != "open"

    @property
    def parts(self) -> list[Part]:
        """The parts that it was given; none before that."""
        return [] if self._waiting is None else _sorted(self._waiting | self._done | self._refused)

    @property
    def waiting(self) -> list[Part]:
        """The parts that have not answered."""
        return _sorted(self._waiting or ())

    def _accept(self, part: Part) -> bool:
        """Stops waiting for a part. Returns false if it is known not to be one."""
        if self._waiting is None:
            return True
        is_known = part in self._waiting or part in self._done or part in self._refused
        self._waiting.discard(part)
        return is_known

    def _complete(self) -> Decision[Part]:
        if not self._waiting:
            self._status = "completed"
        return Decision(completed=self.has_completed)

    def _store(self) -> _Stored[Part]:
        waiting = None if self._waiting is None else self.waiting
        return _Stored(status=self._status, waiting=waiting, done=_sorted(self._done), refused=_sorted(self._refused))

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: GetCoreSchemaHandler) -> core_schema.CoreSchema:
        def load(stored: _Stored[Part]) -> Join[Part]:
            join = cls()
            join._status = stored["status"]
            join._done = set(stored["done"])
            join._refused = set(stored["refused"])
            join._waiting = None if stored["waiting"] is None else set(stored["waiting"])
            return join

        generic: Any = _Stored
        stored = handler.generate_schema(generic[get_args(source) or str])
        loaded = core_schema.no_info_after_validator_function(load, stored)
        return core_schema.json_or_python_schema(
            loaded,
            core_schema.union_schema([core_schema.is_instance_schema(cls), loaded]),
            serialization=core_schema.plain_serializer_function_ser_schema(cls._store, return_schema=stored),
        )


def _sorted(parts: Iterable[Part]) -> list[Part]:
    """Sorts by the parts' JSON, so that neither the stored form nor a decision depends on the order of answers."""
    return sorted(parts, key=lambda part: _rank(to_jsonable_python(part)))


def _rank(value: Any) -> tuple[Any, ...]:
    if isinstance(value, dict | list):
        return (3, *map(_rank, value.values() if isinstance(value, dict) else value))
    return (0,) if value is None else (2 if isinstance(value, str) else 1, value)
