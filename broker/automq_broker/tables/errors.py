"""The two ways in which a table stops advancing."""


class HaltedError(Exception):
    """Raised when a table cannot continue until somebody acts. The message names the cause and the fix."""


class UnavailableError(Exception):
    """Raised when the schema registry, the catalog or the warehouse cannot be used now. The caller waits and tries again."""
