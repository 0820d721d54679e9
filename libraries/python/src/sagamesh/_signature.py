"""Tells the sidecar's requests from those of anyone else."""

import base64
import hmac
import os
import time
from ipaddress import IPv6Address, ip_address

from ._http import Request

_CLOCK_SKEW_SECONDS = 300
# A proxy on the same host connects from loopback too, and so does a browser.
_SIGNS_OF_OTHERS = ("forwarded", "x-forwarded-for", "x-real-ip", "origin")


def secrets() -> list[bytes]:
    """While one secret replaces another, the variable holds both."""
    texts = os.environ.get("MESH_WEBHOOK_SECRET", "").split()
    try:
        keys = [base64.b64decode(text.removeprefix("whsec_").rstrip("=") + "==") for text in texts]
    except ValueError:
        keys = [b""]
    if any(len(key) < 24 for key in keys):
        raise ValueError("MESH_WEBHOOK_SECRET must be `whsec_` and 24 to 64 bytes in base64")
    return keys


def refusal(request: Request) -> str | None:
    """The reason why `request` does not count as the sidecar's, if there is one."""
    if keys := secrets():
        return (
            None if _is_signed(request, keys) else "no secret has signed the request, or its timestamp is too far off"
        )
    if is_direct(request):
        return None
    return "without MESH_WEBHOOK_SECRET, only a sidecar on loopback may post here"


def is_direct(request: Request) -> bool:
    """Whether a program on this machine has sent `request`, and neither a proxy nor a browser."""
    return _is_loopback(request.peer) and not any(name in request.headers for name in _SIGNS_OF_OTHERS)


def _is_signed(request: Request, keys: list[bytes]) -> bool:
    """Verifies as Standard Webhooks specifies."""
    message, timestamp, signatures = (
        request.headers.get(f"webhook-{it}", "") for it in ("id", "timestamp", "signature")
    )
    if not timestamp.isdecimal() or abs(time.time() - float(timestamp)) > _CLOCK_SKEW_SECONDS:
        return False
    signed = f"{message}.{timestamp}.".encode(errors="replace") + request.body
    expected = [b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256")) for key in keys]
    return any(
        hmac.compare_digest(it, given) for it in expected for given in signatures.encode(errors="replace").split()
    )


def _is_loopback(peer: str | None) -> bool:
    try:
        address = ip_address(peer or "")
    except ValueError:
        return False
    return ((isinstance(address, IPv6Address) and address.ipv4_mapped) or address).is_loopback
