"""The data that the package `operators` owns, and the data that it may read."""

from dataclasses import dataclass, field

from corolistener.core.operators.pending import PendingRequests
from corolistener.core.xapi.scope import XapiScope


@dataclass(slots=True, kw_only=True)
class OperatorsScope(XapiScope):
    """The data that `operators` can access: `XapiScope`, plus the requests of operators."""

    requests: PendingRequests = field(default_factory=PendingRequests)
