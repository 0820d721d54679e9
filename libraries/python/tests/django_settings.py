"""The settings of the application in `under_pytest_django.py`."""

from sagamesh.django import database_settings

DATABASES = {"default": database_settings()}
SECRET_KEY = "tests"
