"""Admin API models for the state of Iceberg tables, as the table worker reports it."""

from pydantic import Field

from automq_broker.contract.admin.values import Answer


class Table(Answer):
    """The state of one topic's Iceberg table."""

    topic: str
    table: str = Field(description="The table as `namespace.name`. Empty until a worker has reported on it.")
    state: str = Field(description="starting, running, waiting, halted, no-worker or disabled.")
    reason: str = Field(description="Why the table does not advance, and the fix.")
    bad_rows: int | None = Field(description="Rows whose record could not be decoded. Null if that is unknown.")


class Tables(Answer):
    """A page of tables, sorted by topic."""

    tables: tuple[Table, ...]
    next: str | None = Field(default=None, description="Value of `after` for the next page. Null on the last page.")
    ask: int | None = Field(
        default=None,
        description="If set, the page is empty, and only this broker has the reports: it coordinates the worker's group.",
    )
