"""A service behind a proxy, which can act as a firewall or as a pooler."""

import select
import socket
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from threading import Event, Thread
from typing import Any
from urllib.parse import urlsplit

import psycopg

from adapters import Adapter, execute, own_pool, styled
from sagamesh import Service, Tx
from sagamesh.testing import StartBed
from shop import Answer, Ordered, delivery, post, until

_KEY_DATA = b"K\0\0\0\x0c"
_OF_NAME = {"slow": "select pg_sleep(3600)"}
_OTHERS = "pg_stat_activity where (datname, usename) = (current_database(), user) and pid <> pg_backend_pid()"
_IS_SENTINEL = "strpos(query, 'pg_is_in_recovery') > 0"


@contextmanager
def listening(serve: Callable[[socket.socket], None]) -> Iterator[int]:
    """The port of a server on loopback, which has a thread for each connection."""

    def guarded(client: socket.socket) -> None:
        with suppress(OSError), client:
            serve(client)

    def accept() -> None:
        with suppress(OSError):
            while True:
                Thread(target=guarded, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        Thread(target=accept, daemon=True).start()
        yield listener.getsockname()[1]
        listener.shutdown(socket.SHUT_RDWR)


class Program:
    """Its subscriber writes a row, and then waits for a lock that a test may hold, or acts on the item's name.

    With `is_pooled` the proxy, like PgBouncer, hides the process ids. So no request to cancel has an effect.
    """

    def __init__(
        self, adapter: Adapter, start_bed: StartBed, stack: ExitStack, *, connections: int = 1, is_pooled: bool = False
    ) -> None:
        async def stock(tx: Tx[Any], event: Ordered) -> None:
            self.runs.append(event.name)
            await execute(tx.db, f"insert into item (name) values ('{event.name}')")
            await execute(tx.db, _OF_NAME.get(event.name, "select pg_advisory_xact_lock(1)"))

        self.service = Service("shop", adapter())
        self.service.subscriber()(styled(self.service, stock))
        self.bed, self._stack = start_bed(self.service), stack
        self._connections, self._is_pooled = connections, is_pooled
        self.server = urlsplit(self.bed.url)
        self.runs: list[str] = []
        self.links: list[socket.socket] = []
        """The proxy's connections to the server. One that is taken out falls silent, and stays open."""
        self.is_dark = False
        """Whether new connections are silent too."""
        self.has_room = Event()
        """While it is clear, the statements of clients that have logged in wait, as in a pooler's queue."""
        self.has_room.set()
        self.logins = 0
        port = stack.enter_context(listening(self._forward))
        url = self.bed.url.replace(f":{self.server.port}/", f":{port}/")
        stack.enter_context(own_pool(self.service, url, connections))

    def deliver(self, name: str, **ticket: Any) -> int:
        return post(
            self.service, "/mesh/subscribers/stock", delivery(self.bed, "stock", name, **ticket), self.bed
        ).status

    def health(self) -> Answer:
        return post(self.service, "/mesh/health/program", {}, self.bed)

    def is_waiting(self, count: int = 1) -> bool:
        return len(self.bed.sql(f"select 1 from {_OTHERS} and wait_event = 'advisory'")) >= count

    def fill_pool(self) -> None:
        with ThreadPoolExecutor(self._connections) as threads, psycopg.connect(self.bed.url) as holder:
            holder.execute("select pg_advisory_xact_lock(1)")
            for number in range(self._connections):
                threads.submit(self.deliver, f"filler-{number}")
            until(lambda: self.is_waiting(self._connections))

    def has_rested(self) -> bool:
        """Whether the pool has been idle for more than a second. It keeps the sentinel running, as a sidecar does."""
        recent = f"select 1 from {_OTHERS} and not {_IS_SENTINEL} and state_change > now() - interval '1.1 s'"
        return self.health().status == 204 and not self.bed.sql(recent + " and client_port = any(%s)", [self._ports()])

    def forget(self, *, with_sentinel: bool) -> None:
        kept = [] if with_sentinel else self.bed.sql(f"select client_port from {_OTHERS} and {_IS_SENTINEL}")
        self.links[:] = [link for link in self.links if link.fileno() >= 0 and link.getsockname()[1:] in kept]

    def end_sessions(self) -> None:
        ended = [link for link in self.links if link.fileno() >= 0]
        self.bed.sql(f"select pg_terminate_backend(pid) from {_OTHERS}")
        until(lambda: all(link.fileno() < 0 for link in ended))

    def _ports(self) -> list[int]:
        ports = []
        for link in self.links.copy():
            with suppress(OSError):
                ports.append(link.getsockname()[1])
        return ports

    def _forward(self, client: socket.socket) -> None:
        server = self._stack.enter_context(socket.create_connection((self.server.hostname, self.server.port)))
        if not self.is_dark:
            self.links.append(server)
        has_logged_in = False
        with suppress(ValueError):
            while True:
                source = select.select([client, server], [], [])[0][0]
                data = b""
                with suppress(ConnectionError):
                    data = source.recv(65536)
                if server not in self.links:
                    self._stack.enter_context(client.dup())
                    return
                if source is client and has_logged_in:
                    self.has_room.wait()
                elif source is server and not has_logged_in and _KEY_DATA in data:
                    has_logged_in, at = True, data.index(_KEY_DATA) + len(_KEY_DATA)
                    data = data[:at] + bytes([data[at] ^ 0x40]) + data[at + 1 :] if self._is_pooled else data
                    self.logins += 1
                if not data:
                    return server.close()
                (server if source is client else client).sendall(data)
