"""Holds objects to the schemas of Kubernetes. Reads a JSON list of objects for each version, says what is wrong with which."""

import functools
import json
import sys

from kubernetes_validate import utils

# The validator would read a megabyte of definitions again for each object.
utils.schema_contents = functools.cache(utils.schema_contents)
utils.all_versions = functools.cache(utils.all_versions)

for version, objects in json.load(sys.stdin).items():
    for resource in objects:
        utils.validate_resource(resource, "the charts", version, strict=True, quiet=True, no_warn=False)
