"""Keeps a service from being made twice.

Python runs a program's file as `__main__`, and loads it again when another file imports it by its name. The handlers of
that other file would then belong to a second service, which nothing serves.
"""

import sys
from importlib.machinery import PathFinder
from pathlib import Path
from traceback import walk_stack
from typing import Any

from ._registry import Registry


def register_under_its_name() -> None:
    """If the module that is being loaded is `__main__`, later imports of its file get that module."""
    loading = next((frame for frame, _ in walk_stack(sys._getframe()) if frame.f_code.co_name == "<module>"), None)
    main = sys.modules["__main__"]
    if loading is None or loading.f_globals is not vars(main) or not (file := _file_of(main)):
        return
    spec = main.__spec__ or PathFinder.find_spec(file.stem)
    if spec and spec.origin and Path(spec.origin).resolve() == file and spec.name not in sys.modules:
        sys.modules[spec.name] = main
        package, _, name = spec.name.rpartition(".")
        if package:
            vars(sys.modules[package]).setdefault(name, main)


def refuse_lost_handlers(service: Registry[Any]) -> None:
    """Exits if the file was loaded again all the same, and its second service has handlers that `service` lacks."""
    main = sys.modules["__main__"]
    if not (file := _file_of(main)):
        return
    for name, module in list(sys.modules.items()):
        if module is main or name.rpartition(".")[2] != file.stem or _file_of(module) != file:
            continue
        twins = [it for it in vars(module).values() if issubclass(type(it), Registry) and it.name == service.name]
        if lost := [handler for it in twins for handler in it._emitters if handler not in service._emitters]:
            sys.exit(
                f"{service.name} is made twice, in `__main__` and in `{name}`, and would lack {', '.join(lost)}: "
                f"run it with `python -m {name}`, and import the files of its handlers below `Service(...)`"
            )


def _file_of(module: object) -> Path | None:
    file = getattr(module, "__file__", None)
    return Path(file).resolve() if file else None
