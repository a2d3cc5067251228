"""The two ways in which a table stops advancing."""


class HaltedError(Exception):
    """Raised when a table cannot continue until a user fixes the cause. The message names the cause and the fix."""


class UnfitSchemaError(HaltedError):
    """Raised when the schema of some rows does not fit their table. The table still takes other rows."""

    def __init__(self, problem: str, fix: str) -> None:
        super().__init__(f"{problem}. {fix}")
        self.problem = problem


class UnavailableError(Exception):
    """Raised when the schema registry, the catalog or the warehouse cannot be used now. The caller waits and tries again."""
