"""Follows a page of the manual that connects a Java service to a secured cluster."""

import textwrap
from pathlib import Path

import yaml
from automq_operator.entities.users.actions import wanted
from automq_operator.manifests import client_secret
from automq_operator.spec import AutoMQUserSpec
from confluent_kafka import admin as kafka
from docs.markdown_support import FENCE, ROOT
from fakes.security.secured import PASSWORD, Secured

USER = "bob"
"""A user of the secured broker that has no ACLs of its own."""


def blocks(page: str, language: str) -> list[str]:
    """Return the page's code blocks in this language."""
    found = FENCE.finditer((ROOT / page).read_text())
    return [textwrap.dedent(each["body"]) for each in found if each["language"] == language]


def apply_user(broker: Secured, manifest: str, directory: Path) -> None:
    """Give USER the ACLs of an AutoMQUser, and write the files of its Secret into `directory`."""
    rules = wanted("owner", USER, AutoMQUserSpec.model_validate(yaml.safe_load(manifest)["spec"])).rules
    bindings = [
        kafka.AclBinding(
            each.kind,
            each.name,
            "prefixed" if each.is_prefix else "literal",
            f"User:{USER}",
            each.host,
            each.operation,
            "allow",
        )
        for each in rules
    ]
    admin = kafka.AdminClient({"bootstrap.servers": broker.server.bootstrap})
    for result in admin.create_acls(bindings).values():
        result.result(30)
    place = client_secret.Connection(
        bootstrap=f"localhost:{broker.sasl_port}", protocol="SASL_SSL", authorities=broker.authority.file.read_text()
    )
    directory.mkdir()
    secret = client_secret.with_password(place, "SCRAM-SHA-512", USER, client_secret.Passwords(PASSWORD))
    for key, text in secret.items():
        (directory / key).write_text(text)


def moved(text: str, directory: Path) -> str:
    """Replace the page's absolute paths with paths in `directory`."""
    for folder in ("/tmp/", "/etc/", "/opt/connect/"):
        text = text.replace(folder, "\0")
    return text.replace("\0", f"{directory}/")
