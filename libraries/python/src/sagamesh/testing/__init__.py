"""The test kit: a saga in memory, and handlers on a real PostgreSQL. Neither needs a broker."""

from ._bed import Bed, Result, StartBed
from ._saga import SagaTest

__all__ = ["Bed", "Result", "SagaTest", "StartBed"]
