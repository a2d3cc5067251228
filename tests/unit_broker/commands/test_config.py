"""Tests of the warnings of `automq config`. tests/process/test_refusals.py compares its refusals with a broker's."""

import pytest
from automq_broker import cli
from automq_broker.contract.local import CLUSTER_FILE


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ('automq.data.dir="/var/lib/automq"', "starts with a quote"),
        ("s3.wal.path = '/wal/wal.bin'", "starts with a quote"),
        ("automq.data.dir=/var/lib/automq  # the disk", "includes the text after #"),
        ("s3.data.buckets=s3://orders?region=eu-west-1 # Ireland", "includes the text after #"),
        ("listener.name.plaintext.ssl.keystore.location=/tls/key.pem\t#renewed", "includes the text after #"),
        ("automq.data.dir=/var/lib/o'brien/#1", None),
        ("broker.rack=a # b", None),
    ],
)
def test_quotes_or_a_comment_in_a_path_cause_a_warning(line, words, tmp_path, capsys):
    file = tmp_path / "server.properties"
    file.write_text(f"{line}\n")
    assert cli.run(["config", "--changed", "--config", str(file)]) == cli.OK
    warnings = capsys.readouterr().err.splitlines()
    assert [words in each and f"{file}:1" in each for each in warnings] == ([True] if words else [])


def test_settings_of_another_host_are_shown_without_the_check(capsys):
    arguments = ["config", "--changed", "--set", "automq.admin.token.file=/elsewhere/token"]
    assert cli.run(arguments) == cli.REFUSED
    assert cli.run([*arguments, "--no-check"]) == cli.OK
    assert "/elsewhere/token" in capsys.readouterr().out


def test_settings_can_still_be_listed_beside_the_data_of_automq_up(tmp_path, capsys):
    (tmp_path / CLUSTER_FILE).write_text("{}")
    assert cli.run(["config", "node.id", "--data", str(tmp_path)]) == cli.OK
    output = capsys.readouterr()
    assert "node.id" in output.out
    assert "`automq serve` would not start here" in output.err


def test_a_credentials_file_that_serve_would_refuse_is_refused(tmp_path, capsys):
    (tmp_path / "key").write_text("UseDevelopmentStorage=true;")
    uri = f"az://orders?account=orders&endpoint=http://127.0.0.1:9&credentialsFile={tmp_path / 'key'}"
    assert cli.run(["config", "--changed", "--bucket", uri]) == cli.REFUSED
    assert "holds neither an account key" in capsys.readouterr().err
