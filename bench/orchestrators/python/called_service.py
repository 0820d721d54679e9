"""The service `payments` or `inventory`, which the workflow calls over HTTP.

It needs no workflow of its own: the caller repeats a step that has not returned, and the step is idempotent.
"""

import os

from serving import serve
from steps import STEPS, local_step

if __name__ == "__main__":
    (own,) = (name for name, (service, _) in STEPS.items() if service == os.environ["SERVICE"])
    serve(local_step(own))
