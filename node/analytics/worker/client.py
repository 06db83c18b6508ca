"""The daemon's handle on a study's worker process."""

from node.analytics.errors import AnalyticsError
from node.base.sandbox.worker import WorkerProcess


class WorkerClient(WorkerProcess):
    """Requests carry all that the process needs, so a new one can answer a request after the old one was killed."""

    name = "statistics process"
    module = "node.analytics.worker.process"
    error = AnalyticsError
    attempts = 2
