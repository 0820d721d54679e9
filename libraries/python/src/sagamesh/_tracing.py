"""Continues traces through OpenTelemetry's API, if that is installed."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from importlib.util import find_spec
from typing import Any

_IS_INSTALLED = bool(find_spec("opentelemetry") and find_spec("opentelemetry.trace"))

if _IS_INSTALLED:
    from opentelemetry import context, trace
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator


@contextmanager
def continued(carrier: Mapping[str, Any]) -> Iterator[None]:
    """Makes the trace of `carrier` the active one, unless the web framework's instrumentation has done so."""
    if _IS_INSTALLED and "traceparent" in carrier:
        remote = TraceContextTextMapPropagator().extract(carrier, context.get_current())
        if _trace_id(remote) != _trace_id(None):
            token = context.attach(remote)
            try:
                yield
            finally:
                context.detach(token)
            return
    yield


def traceparent() -> str | None:
    """The active span, as a header."""
    carrier: dict[str, str] = {}
    if _IS_INSTALLED:
        TraceContextTextMapPropagator().inject(carrier)
    return carrier.get("traceparent")


def _trace_id(within: Any) -> int:
    return trace.get_current_span(within).get_span_context().trace_id
