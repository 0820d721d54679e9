"""The middleware with which Django's views are recorded, and run again in a replay."""

from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

from asgiref.sync import async_to_sync, iscoroutinefunction, sync_to_async
from django.apps import apps
from django.conf import settings
from django.contrib.auth import get_user_model
from django.core.exceptions import RequestDataTooBig, ValidationError
from django.db import IntegrityError, connections, router
from django.http import HttpRequest, HttpResponse, HttpResponseBase, RawPostDataException, UnreadablePostError
from django.shortcuts import resolve_url
from django.urls import NoReverseMatch
from django.utils.decorators import sync_and_async_middleware

from ._http import BODY_BYTES_MAX, Request
from ._incoming import Incoming
from ._record import Received


@sync_and_async_middleware
def record_requests(get_response: Any) -> Any:
    """Lets named publishers record their requests. In `MIDDLEWARE`, it comes right after `AuthenticationMiddleware`."""

    def middleware(request: HttpRequest) -> Any:
        incoming = _incoming(request)
        with incoming.serving():
            if not incoming.rerun:
                return get_response(request)
            if why := async_to_sync(incoming.rerun.refusal)():
                return _refused(why)
            _admit(request, incoming.caller.id)
            return _without_login_page(get_response(request))

    async def async_middleware(request: HttpRequest) -> Any:
        incoming = _incoming(request)
        with incoming.serving():
            if not incoming.rerun:
                return await get_response(request)
            if why := await incoming.rerun.refusal():
                return _refused(why)
            await sync_to_async(_admit)(request, incoming.caller.id)
            return _without_login_page(await get_response(request))

    return async_middleware if iscoroutinefunction(get_response) else middleware


def _incoming(request: HttpRequest) -> Incoming:
    body = _body(request)

    def receive() -> Received | None:
        if body is None:
            return None
        if incoming.caller.id is None and (user_id := getattr(getattr(request, "user", None), "pk", None)) is not None:
            incoming.caller.id = str(user_id)
        match: Any = request.resolver_match
        return Received(
            request.method or "",
            request.path_info.split("/")[1:],
            {name: it for name, it in match.kwargs.items() if name not in match.extra_kwargs} if match else {},
            request.META.get("QUERY_STRING", ""),
            request.headers.get("content-type", ""),
            body,
        )

    headers = {name.lower(): value for name, value in request.headers.items()}
    incoming = Incoming(Request(headers, b"", request.META.get("REMOTE_ADDR")), receive)
    return incoming


def _body(request: HttpRequest) -> bytes | None:
    """Django keeps a body only if it is read before any parser streams it."""
    with suppress(ValueError, RawPostDataException, RequestDataTooBig, UnreadablePostError):
        length = int(request.headers.get("content-length") or 0)
        if length <= BODY_BYTES_MAX and "transfer-encoding" not in request.headers:
            return request.body
    return None


def _refused(why: str) -> HttpResponse:
    return HttpResponse(why, "text/plain; charset=utf-8", status=503)


def _admit(request: HttpRequest, user_id: str | None) -> None:
    """Passes the CSRF check as Django's test client does, and logs the recorded user in, also for REST framework."""
    vars(request).update(_dont_enforce_csrf_checks=True)
    if user_id is None or not apps.is_installed("django.contrib.auth"):
        return
    model: Any = get_user_model()
    # Unless the capture has the user's row, a stand-in gets the id, which foreign keys need.
    name = {} if model._meta.pk.name == model.USERNAME_FIELD else {model.USERNAME_FIELD: user_id}
    try:
        user, is_new = model._default_manager.get_or_create(pk=user_id, defaults=name)
    except (IntegrityError, ValidationError, ValueError):
        # The view then refuses the request, and the replay takes its events from the capture.
        return
    if is_new:
        _report_stand_in(router.db_for_write(model))

    async def auser() -> Any:
        return user

    vars(request).update(user=user, auser=auser, _force_auth_user=user)


def _report_stand_in(alias: str) -> None:
    """Keeps `explore` from taking the stand-in's rows for a write of the view. Only its databases have the function."""
    if connections[alias].vendor != "postgresql":
        return
    with connections[alias].cursor() as cursor:
        cursor.execute("select to_regproc('mesh.report_stand_in') is not null")
        if cursor.fetchone()[0]:
            cursor.execute("select mesh.report_stand_in()")


def _without_login_page(response: HttpResponseBase) -> HttpResponseBase:
    """A redirect to the login looks like the success of a form. A replay needs to know that the view has not run."""
    with suppress(NoReverseMatch):
        login = urlsplit(resolve_url(settings.LOGIN_URL))
        target = urlsplit(response.get("location", ""))
        if response.status_code == 302 and target.path == login.path and target.query:
            return HttpResponse(status=401)
    return response
