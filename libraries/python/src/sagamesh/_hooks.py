"""Finds the application's code around a transaction. It would run once for a whole batch, so its work runs alone."""

from collections.abc import Iterable

_KNOWN_PACKAGES = ("sagamesh", "psycopg", "psycopg_pool", "sqlalchemy", "django")


class MustRunAlone(Exception):
    """A handler's code could tell a shared transaction from its own. The message says how."""


def package_of(code: object) -> str:
    return str(getattr(code, "__module__", None)).partition(".")[0]


def refuse_hooks(name: str, functions: Iterable[object]) -> None:
    if any(it is not None and package_of(it) not in _KNOWN_PACKAGES for it in functions):
        raise MustRunAlone(f"the application has a hook on {name}")


def refuse_overrides(kind: type, *methods: str) -> None:
    for base in kind.__mro__[:-1]:
        for method in vars(base).keys() & methods:
            refuse_hooks(f"{base.__name__}.{method}", [vars(base)[method]])
