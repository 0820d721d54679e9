"""Reads a handler's declaration from its type annotations."""

import inspect
import re
from collections.abc import Callable
from types import UnionType
from typing import Any, Never, TypeVar, Union, get_args, get_origin, get_type_hints

from ._errors import DeclarationError


def hints(function: Callable[..., Any]) -> dict[str, Any]:
    try:
        return get_type_hints(function, include_extras=True)
    except NameError as error:
        raise DeclarationError(
            f"{function.__qualname__}: {error}. Its annotations are read at run time, so define or import their types "
            "above it, and not under TYPE_CHECKING"
        ) from None


def parameters(function: Callable[..., Any]) -> dict[str, Any]:
    """The annotation of each parameter, in order; `None` where there is none."""
    known = hints(function)
    return {name: known.get(name) for name in inspect.signature(function).parameters}


def members(annotation: Any) -> tuple[Any, ...]:
    """The types of a union. A type parameter that was left out has none."""
    if annotation is Never or isinstance(annotation, TypeVar):
        return ()
    return get_args(annotation) if get_origin(annotation) in (Union, UnionType) else (annotation,)


def snake_case(name: str) -> str:
    return re.sub(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "_", name).lower()


def dashed(name: str) -> str:
    return snake_case(name).strip("_").replace("_", "-")
