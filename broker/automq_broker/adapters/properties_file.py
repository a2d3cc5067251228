"""Reads a Java properties file, for a broker's settings and for the --command-config option."""

from pathlib import Path

from automq_broker.contract.text import read_text
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.properties import Property, check_pem_is_whole, parse_properties


def read_properties(path: Path) -> list[Property]:
    """Return the properties of a file in file order. Raises Refused if it cannot be read."""
    try:
        properties = parse_properties(read_text(path, or_latin1=True))
        for each in properties:
            check_pem_is_whole(each)
    except OSError as error:
        raise Refused(f"cannot read the configuration file {path}: {error.strerror}") from error
    except Refused as error:
        raise Refused(f"{path}: {error}") from error
    return properties
