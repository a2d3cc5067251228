"""The options that the `automq tables` commands share."""

import importlib.util
from collections.abc import Callable
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from automq_broker.commands.common.kafka_client import pairs
from automq_broker.contract.tables import (
    ANY_NAMESPACE,
    DEFAULT_NAMESPACE,
    IDENTIFIER,
    INSTALL_HINT,
    REQUIRED_MODULES,
    VARIABLE_PREFIX,
)
from automq_broker.kernel.errors import Refused

if TYPE_CHECKING:
    from automq_broker.tables.iceberg.settings import CatalogSettings

FROM_VARIABLES: Final = {"auto_envvar_prefix": VARIABLE_PREFIX.removesuffix("_")}
"""The context settings with which a command reads --some-option from AUTOMQ_TABLES_SOME_OPTION."""

FILE: Final = click.Path(exists=True, dir_okay=False)


def require_extra() -> None:
    """Raise Refused with the install command unless the table libraries are installed. Imports none of them."""
    if not all(importlib.util.find_spec(name) for name in REQUIRED_MODULES):
        raise Refused(INSTALL_HINT)


@dataclass(frozen=True, slots=True)
class CatalogOptions:
    """The catalog options of a command, as they were given."""

    uri: str
    warehouse: str
    properties: dict[str, str]
    configs: tuple[Path, ...]
    ca_file: str | None

    def load(self) -> "CatalogSettings":
        """Return the checked settings. Raises Refused."""
        from automq_broker.tables.iceberg.settings import CatalogSettings  # noqa: PLC0415 - commands start fast

        settings = CatalogSettings(
            uri=self.uri,
            warehouse=self.warehouse,
            properties=self.properties,
            property_files=self.configs,
            ca_file=Path(self.ca_file) if self.ca_file else None,
        )
        try:
            settings.check()
        except ValueError as error:
            raise Refused(str(error)) from error
        return settings

    def files(self) -> list[Path]:
        """Return the files that the catalog's settings come from."""
        in_directories = sorted(each for directory in self.configs for each in directory.glob("[!.]*"))
        return [*self.configs, *in_directories, *([Path(self.ca_file)] if self.ca_file else [])]


def _check_namespaces(_context: click.Context, _option: click.Parameter, names: tuple[str, ...]) -> tuple[str, ...]:
    for name in names:
        if name != ANY_NAMESPACE and not IDENTIFIER.fullmatch(name):
            raise click.BadParameter(f"{name!r} is not * or a name of lower-case letters, digits and underscores")
    return names


def catalog_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the catalog options to a command, which receives `catalog` and `namespaces` instead."""

    @click.option("--catalog", metavar="URI", default="", help="URL of a REST catalog, or sqlite:PATH.")
    @click.option(
        "--warehouse",
        metavar="LOCATION",
        default="",
        help="Directory or s3:// URL for the tables, or the REST catalog's name for its warehouse. Default with SQLite: "
        "the catalog's directory.",
    )
    @click.option(
        "--catalog-property",
        metavar="KEY=VALUE",
        multiple=True,
        help="A catalog or S3 property that is not secret, such as s3.region=us-east-1. Can be repeated.",
    )
    @click.option(
        "--catalog-config",
        metavar="PATH",
        multiple=True,
        type=click.Path(exists=True, path_type=Path),
        help="A properties file, or a directory with one file per property, for secrets such as credential, token and "
        "s3.secret-access-key. Can be repeated.",
    )
    @click.option("--catalog-ca-file", type=FILE, help="CA certificates of the REST catalog, in PEM format.")
    @click.option(
        "--namespace",
        metavar="NAME",
        multiple=True,
        default=(DEFAULT_NAMESPACE,),
        show_default=True,
        callback=_check_namespaces,
        help="A namespace that topics may write to, or * for any. The first is for topics that name none. Can be repeated.",
    )
    @wraps(command)
    def with_catalog(
        *,
        catalog: str,
        warehouse: str,
        catalog_property: tuple[str, ...],
        catalog_config: tuple[Path, ...],
        catalog_ca_file: str | None,
        namespace: tuple[str, ...],
        **options: Any,
    ) -> Any:
        properties = pairs(catalog_property, "--catalog-property")
        given = CatalogOptions(catalog, warehouse, properties, catalog_config, catalog_ca_file)
        return command(catalog=given, namespaces=namespace, **options)

    return with_catalog
