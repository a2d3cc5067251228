"""Checks the option --data of the commands that use an existing data directory."""

import os

import click
from click.core import ParameterSource

from automq_broker.kernel.errors import Refused


def refuse_missing_data(parameter: str = "data") -> None:
    """Raise Refused if the running command was given a data directory that does not exist.

    SAFETY: the command would otherwise use the default admin address or an empty bucket, and so act on another cluster.
    """
    context = click.get_current_context()
    is_given = context.get_parameter_source(parameter) is not ParameterSource.DEFAULT
    if is_given and not os.path.isdir(data := context.params[parameter]):
        raise Refused(f"--{parameter.replace('_', '-')}: there is no directory {data}")
