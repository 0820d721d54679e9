"""The pytest fixtures. Installing the package registers them."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import cache
from typing import Any

import pytest

from .._registry import Registry
from . import _server
from ._bed import Bed, StartBed


@pytest.fixture(scope="session")
def mesh_database(pytestconfig: pytest.Config) -> Iterator[Callable[[str], str]]:
    """Gives the URL of a service's migrated database, which tests copy. Override it to use a server of your own.

    The server comes from `meshctl dev database`, with the `meshctl` in the variable `MESHCTL`, in the virtual
    environment or on the `PATH`.
    """
    with ExitStack() as servers:
        yield cache(lambda service: servers.enter_context(_server.database(service, pytestconfig.rootpath)))


@pytest.fixture
def start_bed(mesh_database: Callable[[str], str], request: pytest.FixtureRequest) -> Iterator[StartBed]:
    """Puts a service on a fresh database until the test ends: `bed = start_bed(service)`.

    Your `sessionmaker`, Django's models and `service.read_saga` use that database too. Under pytest-django, the test
    needs no mark `django_db`.
    """
    with ExitStack() as beds:
        beds.enter_context(_allowed_by_pytest_django(request))

        def start(service: Registry[Any]) -> Bed:
            url = beds.enter_context(_server.copy(mesh_database(service.name)))
            return beds.enter_context(Bed(service, url))

        yield start


def _allowed_by_pytest_django(request: pytest.FixtureRequest) -> AbstractContextManager[object]:
    """Lifts the block of pytest-django, which guards the application's own database. A bed has another."""
    try:
        blocker = request.getfixturevalue("django_db_blocker")
    except pytest.FixtureLookupError:
        return nullcontext()
    # Django's own test database is set up first, so that it is torn down after the beds have given its settings back.
    for fixture in ("db", "transactional_db", "django_db_reset_sequences", "django_db_serialized_rollback"):
        if fixture in request.fixturenames:
            request.getfixturevalue(fixture)
    # There is no blocker while Django has no settings.
    return blocker.unblock() if blocker else nullcontext()
