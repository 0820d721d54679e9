from sagamesh.django import database_settings

ALLOWED_HOSTS = ["127.0.0.1"]
DATABASES = {"default": database_settings()}
INSTALLED_APPS = ["django.contrib.auth", "django.contrib.contenttypes"]
ROOT_URLCONF = "services.shop"
SECRET_KEY = "trial"
