"""Holds custom resources to the models of their operators. Reads a JSON list of objects, says what is wrong with which."""

import json
import sys
from typing import Literal

from cloudcoil.models.keda.v1alpha1 import ScaledObject, TriggerAuthentication
from cloudcoil.models.prometheus_operator.v1 import PrometheusRule, ServiceMonitor
from pydantic import BaseModel, ValidationError


class Nack(BaseModel):
    """Nobody publishes models of the resources of NACK. These have the members that its definitions of May 2026 have."""

    apiVersion: Literal["jetstream.nats.io/v1beta2"]
    kind: str
    metadata: dict


class Republish(BaseModel):
    source: str
    destination: str


class StreamSpec(BaseModel):
    account: str = ""
    allowAtomicPublish: bool = False
    allowDirect: bool = False
    allowMsgTtl: bool = False
    allowRollup: bool = False
    compression: Literal["s2", "none", ""] = ""
    denyDelete: bool = False
    denyPurge: bool = False
    description: str = ""
    discard: Literal["old", "new"]
    duplicateWindow: str
    maxAge: str
    maxBytes: int
    maxConsumers: int
    maxMsgSize: int
    maxMsgs: int
    maxMsgsPerSubject: int
    metadata: dict[str, str] = {}
    name: str
    preventDelete: bool
    replicas: int
    republish: Republish | None = None
    retention: Literal["limits", "interest", "workqueue"]
    storage: Literal["file", "memory"]
    subjectDeleteMarkerTtl: str = ""
    subjects: list[str]


class ConsumerSpec(BaseModel):
    account: str = ""
    ackPolicy: Literal["none", "all", "explicit"]
    ackWait: str
    deliverPolicy: Literal["all", "last", "new", "byStartSequence", "byStartTime", "lastPerSubject"]
    description: str = ""
    durableName: str
    filterSubjects: list[str]
    maxAckPending: int
    maxDeliver: int
    maxWaiting: int
    metadata: dict[str, str] = {}
    optStartSeq: int = 0
    optStartTime: str = ""
    pinnedTtl: str = ""
    preventDelete: bool
    priorityGroups: list[str] = []
    priorityPolicy: str = ""
    replayPolicy: Literal["instant", "original"]
    replicas: int
    streamName: str


class Stream(Nack):
    spec: StreamSpec


class Consumer(Nack):
    spec: ConsumerSpec


KINDS = (PrometheusRule, ScaledObject, TriggerAuthentication, ServiceMonitor, Stream, Consumer)
MODELS = {model.__name__: model for model in KINDS}


def unknown(given, known, path):
    """What a model does not know is missing, or another, in what it writes back."""
    if isinstance(given, dict) and isinstance(known, dict):
        for key, value in given.items():
            yield from unknown(value, known[key], f"{path}.{key}") if key in known else [f"{path}.{key} is not known"]
    elif isinstance(given, list) and isinstance(known, list):
        for at, (value, other) in enumerate(zip(given, known, strict=True)):
            yield from unknown(value, other, f"{path}[{at}]")
    elif given != known or isinstance(given, bool) != isinstance(known, bool):
        yield f"{path} is {given!r}, taken for {known!r}"


found = []
for resource in json.load(sys.stdin):
    name = f"{resource['kind']} {resource['metadata']['name']}"
    try:
        read = MODELS[resource["kind"]].model_validate(resource)
        written = read.model_dump(mode="json", by_alias=True, exclude_unset=True)
        found += unknown(resource, written, name)
    except ValidationError as error:
        found.append(f"{name}: {error}")
print("\n".join(found))
sys.exit(bool(found))
