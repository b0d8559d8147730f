"""One exception class for each error status in corosync's corotypes.h. `check` converts a status to its exception.

CsError is the base class. Each subclass defines a status code, corosync's name for that code, and a description. We write the
descriptions ourselves, because corosync's cs_strerror does not cover all statuses.
"""

OK = 1
"""CS_OK, the only status that is not an error."""


class CsError(Exception):
    """A call to corosync failed. The base class is raised directly only for an unknown status code.

    `call` is the C function, `status` the number that it returned. str() is one line that an operator can read.
    """

    status = 0
    name = "unknown"
    meaning = "a status this version does not know"

    def __init__(self, call: str, status: int = 0) -> None:
        self.call = call
        self.status = status or type(self).status
        super().__init__(call, self.status)

    def __str__(self) -> str:
        return f"{self.call}: {self.meaning} ({self.name}, {self.status})"


class LibraryUnavailable(CsError):
    status = 2
    name = "CS_ERR_LIBRARY"
    meaning = "corosync is not running, or the connection to it is broken"


class VersionMismatch(CsError):
    status = 3
    name = "CS_ERR_VERSION"
    meaning = "the library version is incompatible with corosync"


class InitFailed(CsError):
    status = 4
    name = "CS_ERR_INIT"
    meaning = "initialisation failed"


class Timeout(CsError):
    status = 5
    name = "CS_ERR_TIMEOUT"
    meaning = "no answer in time"


class TryAgain(CsError):
    """A temporary condition: the membership is changing, or a queue is full. The caller must retry, with its own deadline."""

    status = 6
    name = "CS_ERR_TRY_AGAIN"
    meaning = "temporarily unavailable, try again"


class InvalidParam(CsError):
    status = 7
    name = "CS_ERR_INVALID_PARAM"
    meaning = "invalid argument"


class NoMemory(CsError):
    status = 8
    name = "CS_ERR_NO_MEMORY"
    meaning = "out of memory"


class BadHandle(CsError):
    """The handle is not valid. Every call on a closed handle also raises this, without a request to corosync."""

    status = 9
    name = "CS_ERR_BAD_HANDLE"
    meaning = "the handle is closed or was never open"


class Busy(CsError):
    status = 10
    name = "CS_ERR_BUSY"
    meaning = "busy with an earlier request"


class Access(CsError):
    status = 11
    name = "CS_ERR_ACCESS"
    meaning = "permission denied"


class NotExist(CsError):
    status = 12
    name = "CS_ERR_NOT_EXIST"
    meaning = "no such thing"


class NameTooLong(CsError):
    status = 13
    name = "CS_ERR_NAME_TOO_LONG"
    meaning = "a name is too long or too short"


class Exist(CsError):
    status = 14
    name = "CS_ERR_EXIST"
    meaning = "the object already exists"


class NoSpace(CsError):
    status = 15
    name = "CS_ERR_NO_SPACE"
    meaning = "no space left"


class Interrupt(CsError):
    status = 16
    name = "CS_ERR_INTERRUPT"
    meaning = "interrupted by a signal"


class NameNotFound(CsError):
    status = 17
    name = "CS_ERR_NAME_NOT_FOUND"
    meaning = "name not found"


class NoResources(CsError):
    status = 18
    name = "CS_ERR_NO_RESOURCES"
    meaning = "resources are exhausted"


class NotSupported(CsError):
    status = 19
    name = "CS_ERR_NOT_SUPPORTED"
    meaning = "not supported"


class BadOperation(CsError):
    status = 20
    name = "CS_ERR_BAD_OPERATION"
    meaning = "the operation is not possible here"


class FailedOperation(CsError):
    status = 21
    name = "CS_ERR_FAILED_OPERATION"
    meaning = "the operation failed"


class MessageError(CsError):
    status = 22
    name = "CS_ERR_MESSAGE_ERROR"
    meaning = "message error"


class QueueFull(CsError):
    status = 23
    name = "CS_ERR_QUEUE_FULL"
    meaning = "a queue is full"


class QueueNotAvailable(CsError):
    status = 24
    name = "CS_ERR_QUEUE_NOT_AVAILABLE"
    meaning = "a queue is not available"


class BadFlags(CsError):
    status = 25
    name = "CS_ERR_BAD_FLAGS"
    meaning = "bad flags"


class TooBig(CsError):
    status = 26
    name = "CS_ERR_TOO_BIG"
    meaning = "too big"


class NoSections(CsError):
    status = 27
    name = "CS_ERR_NO_SECTIONS"
    meaning = "nothing more to iterate over"


class ContextNotFound(CsError):
    status = 28
    name = "CS_ERR_CONTEXT_NOT_FOUND"
    meaning = "context not found"


class TooManyGroups(CsError):
    status = 30
    name = "CS_ERR_TOO_MANY_GROUPS"
    meaning = "too many groups"


class Security(CsError):
    status = 100
    name = "CS_ERR_SECURITY"
    meaning = "refused for security reasons"


BY_STATUS = {kind.status: kind for kind in CsError.__subclasses__()}
"""Maps cs_error_t to exceptions. A test compares it with the installed corotypes.h."""


def check(call: str, status: int) -> None:
    """Raise the exception that matches `status`, unless the status is CS_OK. `call` names the C function that returned it."""
    if status != OK:
        raise BY_STATUS.get(status, CsError)(call, status)
