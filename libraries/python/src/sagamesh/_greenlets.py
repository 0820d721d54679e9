"""Refuses gevent and eventlet.

They turn threads into greenlets of one thread. asyncio allows one event loop in each thread, and the library needs two.
"""

import sys

_REMEDY = "use threads, as with `gunicorn --worker-class gthread --threads 16`"
_WORKERS = {"gunicorn.workers.ggevent": "gevent", "gunicorn.workers.geventlet": "eventlet"}


def refuse_worker(service: str) -> None:
    """Stops the start of such a server. With `--preload` it has chosen its worker, and has patched nothing yet."""
    for module, worker in _WORKERS.items():
        if module in sys.modules:
            raise RuntimeError(f"{service} cannot run on gunicorn's {worker} worker: {_REMEDY}")


def why_unable() -> str | None:
    """Any other server shows only when it serves: a patched process that just publishes, such as Celery's, works."""
    if (gevent := sys.modules.get("gevent.monkey")) and gevent.is_module_patched("threading"):
        return f"the program cannot run on gevent: {_REMEDY}"
    if (eventlet := sys.modules.get("eventlet.patcher")) and eventlet.is_monkey_patched("thread"):
        return f"the program cannot run on eventlet: {_REMEDY}"
    return None
