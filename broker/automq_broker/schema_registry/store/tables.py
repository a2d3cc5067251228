"""Finds out whether a subject describes the records of an Iceberg table."""

from automq_broker.contract import tables
from automq_broker.contract.schema_registry import is_record_subject
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables


def halts_for_unfit_records(state: StateTables, subject: str) -> Steps[bool]:
    """Return whether a table reads its values with this subject's schemas, and halts if one does not fit."""
    for topic in list(state.topic_ids):
        configs = state.configs(ResourceType.TOPIC, topic)
        yield 2
        if tables.is_enabled(configs):
            yield 30
            try:
                config = tables.TableConfig.of(topic, configs)
            except ValueError:  # the table is halted already
                continue
            is_read = config.value_type in ("by_schema_id", "by_latest_schema")
            is_own = (config.subject or f"{topic}-value") == subject
            is_of_records = config.value_type == "by_schema_id" and is_record_subject(topic, subject)
            if is_read and (is_own or is_of_records) and not config.keeps_unfit_records:
                return True
    return False
