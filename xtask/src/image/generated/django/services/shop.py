import os

import django
from django.apps import apps
from sagamesh import Event, Service
from sagamesh.django import Django, Tx, urls


class Ordered(Event, service="shop", key="name"):
    name: str


service = Service("shop", Django())


@service.operation("POST /orders")
def order(tx: Tx[Ordered], ordered: Ordered) -> None:
    # A model of Django's own saves this application a migration.
    apps.get_model("auth.Group").objects.create(name=ordered.name)
    tx.publish(ordered)


if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
    django.setup()
    service.main()
else:
    urlpatterns = urls(service)
