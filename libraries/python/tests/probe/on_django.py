"""The probe's rows in Django's ORM, on Django. This module is also its URLconf."""

from contextlib import AbstractContextManager
from typing import Any, ClassVar

import django
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.db import models, transaction
from django.db.backends.base.base import BaseDatabaseWrapper
from django.urls import URLPattern
from django.views.decorators.csrf import csrf_exempt

from sagamesh import Service
from sagamesh.django import Django, database_settings, urls

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1", "localhost"],
    DATABASES={"default": {**database_settings(), "ATOMIC_REQUESTS": True}},
    MIDDLEWARE=["django.middleware.common.CommonMiddleware", "django.middleware.csrf.CsrfViewMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="probe",
)
django.setup()

database = Django()
urlpatterns: list[URLPattern] = []


class Row(models.Model):
    kind: "models.TextField[str, str]" = models.TextField()
    key: "models.TextField[str, str]" = models.TextField()
    note: "models.TextField[str, str]" = models.TextField()

    objects: ClassVar["models.Manager[Row]"]

    class Meta:
        app_label = "probe"


def add(_: object, kind: str, key: str, note: str) -> None:
    Row.objects.create(kind=kind, key=key, note=note)


def find(_: object, kind: str, key: str) -> str | None:
    row = Row.objects.filter(kind=kind, key=key).first()
    return row.note if row else None


def clear(_: object, kind: str) -> None:
    Row.objects.filter(kind=kind).delete()


def execute(db: BaseDatabaseWrapper, statement: str, values: tuple[Any, ...]) -> None:
    with db.cursor() as cursor:
        cursor.execute(statement, values)


def savepoint(_: object) -> AbstractContextManager[object]:
    return transaction.atomic()


def application(service: Service[Any]) -> Any:
    urlpatterns[:] = urls(service, decorators=[csrf_exempt])
    return get_asgi_application()
