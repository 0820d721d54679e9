from django.apps import apps
from django.urls import include, path
from sagamesh.django import urls

from .mesh import service

oscar = apps.get_app_config("oscar")
urlpatterns = [*urls(service), path("", include(oscar.urls[0]))]  # type: ignore[attr-defined]
