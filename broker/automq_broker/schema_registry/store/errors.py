"""The errors of registry operations, with the codes of Confluent's REST API."""

from enum import IntEnum

from automq_broker.kernel.errors import AutomqError


class Code(IntEnum):
    """The `error_code` of a response. Its first three digits are the HTTP status."""

    SUBJECT_NOT_FOUND = 40401
    VERSION_NOT_FOUND = 40402
    SCHEMA_NOT_FOUND = 40403
    SUBJECT_SOFT_DELETED = 40404
    SUBJECT_NOT_SOFT_DELETED = 40405
    VERSION_SOFT_DELETED = 40406
    VERSION_NOT_SOFT_DELETED = 40407
    SUBJECT_LEVEL_NOT_CONFIGURED = 40408
    SUBJECT_MODE_NOT_CONFIGURED = 40409
    INCOMPATIBLE_SCHEMA = 40901
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_LEVEL = 42203
    INVALID_MODE = 42204
    OPERATION_NOT_PERMITTED = 42205
    REFERENCE_EXISTS = 42206
    ID_DOES_NOT_MATCH = 42207
    INVALID_SUBJECT = 42208
    SCHEMA_TOO_LARGE = 42209
    STORE_ERROR = 50001
    UNAVAILABLE = 50301

    @property
    def status(self) -> int:
        """The HTTP status."""
        return int(str(self.value)[:3])


class RegistryError(AutomqError):
    """Raised when an operation fails. The client gets `code` and `message`."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


class Unavailable(RegistryError):
    """Raised when this broker cannot answer now. The operation may be repeated, here or on `Registry.leader`."""

    def __init__(self, message: str) -> None:
        super().__init__(Code.UNAVAILABLE, message)


class NotLeader(Unavailable):
    """Raised when this broker does not lead `_schemas`. The operation has changed nothing."""
