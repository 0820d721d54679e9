"""The test kit: a saga in memory, handlers on a real PostgreSQL, and whole flows in every interleaving."""

from .._patience import allow_patience
from ._bed import Bed, Result, StartBed
from ._explore import explore
from ._saga import SagaTest
from ._server import prepare_database

__all__ = ["Bed", "Result", "SagaTest", "StartBed", "explore", "prepare_database"]

allow_patience()
