"""Names the build of this program in the events of its requests. Those of a delivery get it from the sidecar."""

import os

BUILD = {
    field: os.environ[variable]
    for field, variable in (("build", "SAGAMESH_BUILD"), ("source_digest", "SAGAMESH_DIGEST"))
    if variable in os.environ
}
"""The fields for `mesh.claim_request`."""
