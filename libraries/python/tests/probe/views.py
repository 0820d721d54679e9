"""A Django application that only publishes, from an ordinary view behind a login and the CSRF check."""

import sys
from typing import Any, ClassVar

import django
from django.apps import apps
from django.conf import settings
from django.contrib.auth import get_user_model, login
from django.contrib.auth.decorators import login_required
from django.core.asgi import get_asgi_application
from django.db import connection, models, transaction
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import path

from sagamesh import Event, Service
from sagamesh.django import Django, database_settings

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1"],
    DATABASES={"default": database_settings()},
    DEFAULT_AUTO_FIELD="django.db.models.BigAutoField",
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
        "sagamesh.django.record_requests",
    ],
    ROOT_URLCONF=__name__,
    SECRET_KEY="probe",
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
)
django.setup()
User: Any = get_user_model()


class Rate(models.Model):
    region: "models.TextField[str, str]" = models.TextField(primary_key=True)
    percent: "models.IntegerField[int, int]" = models.IntegerField()
    agent: "models.TextField[str, str]" = models.TextField()

    objects: ClassVar["models.Manager[Rate]"]

    class Meta:
        app_label = "probe"


class Claim(models.Model):
    owner: "models.ForeignKey[Any, Any]" = models.ForeignKey(User, models.CASCADE, related_name="+")
    phone: "models.TextField[str, str]" = models.TextField()

    objects: ClassVar["models.Manager[Claim]"]

    class Meta:
        app_label = "probe"


class ClaimFiled(Event, service="probe", key="id", entry=True):
    id: int
    summary: str


class ClaimAudited(Event, service="probe", key="id", end=True):
    id: int


service = Service("probe", Django())
claims = service.publisher("file-claim", ClaimFiled, recorded=True, personal=["phone"], secret=["code"])
audit = service.publisher("audit", ClaimAudited)
service.capture("probe_rate", keys={"region": "region"}, personal=["agent"])
service.flow("claim", entry=ClaimFiled, ends=[ClaimAudited])


def log_in(request: HttpRequest) -> HttpResponse:
    login(request, User.objects.create(pk=42, username="ann"))
    return HttpResponse()


@login_required
def file_claim(request: HttpRequest, region: str) -> HttpResponse:
    """The summary depends on the path, the query, the form, the user, the context, the ids and a row from outside."""
    cents = sum(map(int, request.POST.getlist("cents"))) * Rate.objects.get(region=region).percent // 100
    with transaction.atomic():
        claim = Claim.objects.create(owner=request.user, phone=request.POST["phone"])
        with claims.within(connection, context={"tenant": request.headers.get("x-tenant", "none")}) as tx:
            parts = (cents, request.GET["via"], request.user.pk, tx.context["tenant"], tx.derive_id("ticket"))
            tx.publish(ClaimFiled(id=claim.pk, summary=" ".join(map(str, parts))))
        with audit.within(connection) as note:
            note.publish(ClaimAudited(id=claim.pk))
    return HttpResponseRedirect(f"/claims/{claim.pk}/")


urlpatterns = [path("login/", log_in), path("regions/<region>/claims/", file_claim)]

if __name__ == "__main__" and sys.argv[1:] == ["migrate"]:
    tables: list[type[models.Model]] = [*apps.get_models(), Rate, Claim]
    with connection.schema_editor() as editor:
        for model in tables:
            editor.create_model(model)
elif __name__ == "__main__":
    service.main(get_asgi_application())
