"""Looks at a connection of psycopg, psycopg2 or asyncpg without sending anything, from any thread."""

import select
import socket
from contextlib import suppress
from functools import partial
from typing import Any


def driver_of(connection: Any) -> Any:
    """The driver's own connection, which SQLAlchemy may have wrapped."""
    return getattr(connection, "driver_connection", connection)


def backend_pid(connection: Any) -> int | None:
    """The process id that the login has reported. A pooler makes one up."""
    with suppress(Exception):
        return int(connection.info.backend_pid if hasattr(connection, "info") else connection.get_server_pid())
    return None


def takes_writes(connection: Any) -> bool:
    """Whether the server has announced that it is a primary, and that its transactions may write."""
    with suppress(Exception):
        is_libpq = hasattr(connection, "info")
        status = connection.info.parameter_status if is_libpq else partial(getattr, connection.get_settings())
        return all(status(name) == "off" for name in ("in_hot_standby", "default_transaction_read_only"))
    return False


def is_quiet(connection: Any) -> bool:
    """Whether the server has sent nothing on an idle connection, as it does when it ends the session."""
    with suppress(Exception):
        return not select.select([_socket_number(connection)], [], [], 0)[0]
    return False


def cut(connection: Any) -> None:
    """Shuts the socket down, so that whoever waits on it gets an error. The driver still closes it itself."""
    with suppress(Exception):
        number = _socket_number(connection)
        with socket.socket(fileno=socket.dup(number)) as copy:
            # Another thread may have closed the connection, and its number may be in use again.
            if _socket_number(connection) == number:
                copy.shutdown(socket.SHUT_RDWR)


def _socket_number(connection: Any) -> int:
    owner = connection if hasattr(connection, "fileno") else connection._transport.get_extra_info("socket")
    return int(owner.fileno())
