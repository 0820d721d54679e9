"""Encodes an error's stack for the header `Mesh-Stack`, which the sidecar stores with a dead letter."""

from base64 import b64encode
from pathlib import Path
from traceback import walk_tb

# With the other headers, it must fit the 4 KiB that a proxy may allow.
_BYTES_MAX = 2400
_CAUSES_MAX = 3
# A long stack keeps this many frames at each end, where the error and the handler are.
_FRAMES_AT_END = 6
_LIBRARY = Path(__file__).parent


def stack_header(error: BaseException) -> str:
    """The frames of the error and of its causes. Their messages are left out, because an ORM's quote values."""
    lines = [type(error).__name__, *_frames(error)]
    for cause in chain_of(error)[1:]:
        lines += [f"caused by {type(cause).__name__}", *_frames(cause)]
    return b64encode("\n".join(lines).encode(errors="replace")[:_BYTES_MAX]).decode()


def chain_of(error: BaseException) -> list[BaseException]:
    """The error, and then its first causes. That of a task group is the error of its first task."""
    chain = [error]
    for _ in range(_CAUSES_MAX):
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        if isinstance(error, BaseExceptionGroup):
            cause = error.exceptions[0]
        if cause is None:
            break
        chain.append(cause)
        error = cause
    return chain


def _frames(error: BaseException) -> list[str]:
    """The frames outside this library, the innermost first."""
    lines = [
        f"  at {frame.f_code.co_qualname} ({frame.f_code.co_filename}:{line})"
        for frame, line in walk_tb(error.__traceback__)
        if not Path(frame.f_code.co_filename).is_relative_to(_LIBRARY)
    ]
    if len(lines) > 2 * _FRAMES_AT_END:
        lines[_FRAMES_AT_END:-_FRAMES_AT_END] = ["  ..."]
    return lines[::-1]
