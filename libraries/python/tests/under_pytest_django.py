"""The tests of an application with pytest-django. `test_bed.py` runs them in a process of their own."""

from collections.abc import Callable
from typing import Any

import pytest
from django.conf import settings
from django.db import models

from sagamesh import Event, Service
from sagamesh.django import Django, Tx, database_settings
from sagamesh.testing import Bed, StartBed


class Item(models.Model):
    name = models.TextField(primary_key=True)

    class Meta:
        app_label, db_table, managed = "shop", "item", False


class Ordered(Event, service="shop", key="name"):
    name: str


service = Service("shop", Django())


@service.subscriber()
def note(tx: Tx, event: Ordered) -> None:
    Item.objects.create(name=event.name)


@pytest.fixture(scope="session")
def django_db_modify_db_settings(mesh_database: Callable[[str], str]) -> None:
    migrated = database_settings(mesh_database("shop"))
    settings.DATABASES["default"].update(migrated)
    settings.DATABASES["default"].setdefault("TEST", {})["TEMPLATE"] = migrated["NAME"]


def share_their_rows(bed: Bed) -> None:
    """The test's models and the handlers have one database, which is fresh."""
    Item.objects.create(name="ink")
    bed.deliver(Ordered(name="pen"))
    assert bed.sql("select name from item order by name") == [("ink",), ("pen",)]
    assert Item.objects.count() == 2


def test_a_bed_needs_no_mark(start_bed: StartBed) -> None:
    share_their_rows(start_bed(service))


@pytest.mark.django_db
def test_a_bed_takes_the_place_of_djangos_test_database(start_bed: StartBed) -> None:
    Item.objects.create(name="ink")
    share_their_rows(start_bed(service))


def test_the_order_of_the_fixtures_does_not_matter(start_bed: StartBed, db: Any) -> None:
    assert Item.objects.count() == 0
    share_their_rows(start_bed(service))


def test_the_database_is_blocked_again_without_a_bed() -> None:
    with pytest.raises(RuntimeError, match="Database access not allowed"):
        Item.objects.count()
