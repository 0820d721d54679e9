"""Makes the `after_commit` listeners of an SQLAlchemy session wait for the commit of the handler's transaction."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from copy import copy
from typing import Any

from sqlalchemy import inspect
from sqlalchemy.orm import Session
from sqlalchemy.orm.attributes import set_committed_value

from ._failures import FailedAfterCommit


class AfterCommit:
    """Takes the place of one session's listeners. While it has a `receiver`, the end of a savepoint calls nothing."""

    def __init__(self, listeners: Any) -> None:
        self.listeners = listeners
        self.receiver: Callable[[Session], None] | None = None

    def __call__(self, session: Session) -> None:
        if self.receiver is None:
            self.listeners(session)
        elif not session.in_nested_transaction():
            self.receiver(session)

    def __iter__(self) -> Iterator[Any]:
        yield from self.listeners

    def __getattr__(self, name: str) -> Any:
        return getattr(self.listeners, name)


def after_commit_of(session: Session) -> AfterCommit:
    dispatch: Any = session.dispatch
    if not isinstance(dispatch.after_commit, AfterCommit):
        dispatch.after_commit = AfterCommit(dispatch.after_commit.for_modify(dispatch))
    hooks: AfterCommit = dispatch.after_commit
    return hooks


class _Commit:
    """A session as it was at its commit, which has since expired its objects."""

    def __init__(self, session: Session) -> None:
        self.session = session
        self.info = _copy_of(session.info)
        self._objects = [(instance, dict(vars(instance))) for instance in session]

    def restore_objects(self, undo: ExitStack) -> None:
        for instance, values in self._objects:
            names = inspect(instance).unloaded & values.keys()
            for name in names:
                set_committed_value(instance, name, values[name])
            if names and instance in self.session:
                undo.callback(self._expire, instance, names)

    def _expire(self, instance: object, names: set[str]) -> None:
        if instance in self.session:
            self.session.expire(instance, names)


class CommitHooks:
    """The commits of the application's sessions inside one transaction of the library."""

    def __init__(self) -> None:
        self.kept: list[_Commit] = []
        """Those that no rollback to a savepoint has undone."""
        self._sessions: set[Session] = set()

    def defer(self, session: Session) -> None:
        if list(after_commit_of(session)):
            self.kept.append(_Commit(session))
            self._sessions.add(session)

    def after_transaction(self, session: Session) -> None:
        """Listeners keep their work in `info`, which neither a later rollback nor an empty commit may touch."""
        after_commit_of(session).receiver = self.defer if session in self._sessions else None
        _restore_info(session, self.kept)

    def run(self, *, is_committed: bool) -> None:
        """Call it after the transaction. A session none of whose commits has lasted hears of a rollback."""
        kept = self.kept if is_committed else []
        for session in self._sessions:
            after_commit_of(session).receiver = None
            if not _restore_info(session, kept):
                # An error here would hide the handler's.
                with suppress(Exception):
                    session.dispatch.after_rollback(session)
        errors = []
        with ExitStack() as undo:
            for commit in reversed(kept):
                commit.restore_objects(undo)
            for commit in kept:
                try:
                    after_commit_of(commit.session).listeners(commit.session)
                except Exception as error:
                    errors.append(error)
        if errors:
            raise FailedAfterCommit(errors[0]) from errors[0]


def _restore_info(session: Session, commits: list[_Commit]) -> bool:
    """Gives `session` the `info` of its latest commit, and returns whether it has one."""
    latest = next((commit for commit in reversed(commits) if commit.session is session), None)
    if latest and session.info != latest.info:
        session.info.clear()
        session.info.update(_copy_of(latest.info))
    return latest is not None


def _copy_of(info: dict[Any, Any]) -> dict[Any, Any]:
    return {key: copy(value) if isinstance(value, list | set | dict) else value for key, value in info.items()}
