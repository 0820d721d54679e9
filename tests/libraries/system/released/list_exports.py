"""Prints each public name of `sagamesh` and its public modules, and each public member of their classes."""

import inspect
import pkgutil
from importlib import import_module
from types import ModuleType

import sagamesh


def exported(module: ModuleType) -> list[str]:
    defined = [name for name, value in vars(module).items() if getattr(value, "__module__", "") == module.__name__]
    return getattr(module, "__all__", [name for name in defined if not name.startswith("_")])


def members(value: object) -> set[str]:
    bases = [base for base in getattr(value, "__mro__", ()) if base.__module__.startswith("sagamesh")]
    names = {name for base in bases for name in [*vars(base), *inspect.get_annotations(base)]}
    return {name for name in names if not name.startswith("_")}


paths = [found.name for found in pkgutil.walk_packages(sagamesh.__path__, "sagamesh.") if "._" not in found.name]
for module in map(import_module, ["sagamesh", *paths]):
    for name in exported(module):
        print(f"{module.__name__}.{name}")
        for member in sorted(members(getattr(module, name))):
            print(f"{module.__name__}.{name}.{member}")
