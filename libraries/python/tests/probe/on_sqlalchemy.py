"""The probe's rows in SQLAlchemy, on FastAPI."""

from contextlib import AbstractContextManager
from typing import Any

from sqlalchemy import delete, select
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

from sagamesh import Service
from sagamesh.sqlalchemy import SQLAlchemy

database = SQLAlchemy()


class Base(DeclarativeBase):
    pass


class Row(Base):
    __tablename__ = "probe_row"

    id: Mapped[int] = mapped_column(primary_key=True)
    kind: Mapped[str]
    key: Mapped[str]
    note: Mapped[str]


def add(db: Session, kind: str, key: str, note: str) -> None:
    db.add(Row(kind=kind, key=key, note=note))
    db.flush()


def find(db: Session, kind: str, key: str) -> str | None:
    return db.scalar(select(Row.note).where(Row.kind == kind, Row.key == key))


def clear(db: Session, kind: str) -> None:
    db.execute(delete(Row).where(Row.kind == kind))


def execute(db: Session, statement: str, values: tuple[Any, ...]) -> None:
    db.connection().exec_driver_sql(statement, values)


def savepoint(db: Session) -> AbstractContextManager[object]:
    return db.begin_nested()


def application(service: Service[Any]) -> Any:
    from fastapi import FastAPI

    from sagamesh.fastapi import mount

    app = FastAPI()
    mount(app, service)
    return app
