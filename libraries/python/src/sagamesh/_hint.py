"""Tells the sidecar of committed events, which its relay would otherwise find only at its next poll."""

import json
import socket
from contextlib import suppress


class Hint:
    """A datagram to the sidecar on this machine. Nothing depends on its arrival."""

    def __init__(self) -> None:
        self.port: int | None = None

    def learn(self, health_body: bytes) -> None:
        """Takes the port from the body of a health check, whose sender must be known as the sidecar."""
        with suppress(ValueError, LookupError, TypeError):
            port = json.loads(health_body)["hint_port"]
            if type(port) is int and 1 <= port <= 65535:
                self.port = port

    def send(self) -> None:
        if self.port:
            with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
                sender.setblocking(False)
                sender.sendto(b"\0", ("127.0.0.1", self.port))
