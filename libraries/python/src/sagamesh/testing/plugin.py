"""The pytest fixtures. Installing the package registers them."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache
from typing import Any

import pytest

from .._registry import Registry
from . import _server
from ._bed import Bed, StartBed


@pytest.fixture(scope="session")
def mesh_database(pytestconfig: pytest.Config) -> Iterator[Callable[[str], str]]:
    """Gives the URL of a service's migrated database, which tests copy. Override it to use a server of your own."""
    with ExitStack() as servers:
        yield cache(lambda service: servers.enter_context(_server.database(service, pytestconfig.rootpath)))


@pytest.fixture
def start_bed(mesh_database: Callable[[str], str]) -> Iterator[StartBed]:
    """Puts a service on a fresh database until the test ends: `bed = start_bed(mesh)`."""
    with ExitStack() as beds:

        def start(service: Registry[Any]) -> Bed:
            url = beds.enter_context(_server.copy(mesh_database(service.name)))
            return beds.enter_context(Bed(service, url))

        yield start
