"""What `automq up` checks and prints before the first broker starts."""

import asyncio
import socket
from pathlib import Path

import pytest
from automq_broker.settings import load_settings
from automq_broker.settings.sources import variable_name
from automq_operator.commands import up
from automq_operator.platforms.local.known_clusters import KnownClusters
from automq_operator.platforms.local.layout import Layout, RunsElsewhereError
from click.testing import CliRunner, Result
from fakes.platforms import macos_with_listener, mount
from fakes.processes.child_process import free_port_range


def test_client_settings_are_printed_if_port_9092_is_taken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(layout: Layout) -> int:
        print(*up._addresses(layout))
        return 0

    monkeypatch.setattr(up, "_run", run)
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    result = CliRunner().invoke(up.command, ["--data", str(tmp_path), "--brokers", "1", "--port", str(port)])
    assert result.exit_code == 0, result.output
    assert f"--bootstrap-server 127.0.0.1:{port}" in result.output


def test_brokers_running_elsewhere_are_reported_in_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def lay_out(*_: object, **__: object) -> Layout:
        raise RunsElsewhereError("broker 2 still runs")

    monkeypatch.setattr(up, "lay_out", lay_out)
    result = CliRunner().invoke(up.command, ["--data", str(tmp_path)])
    assert (result.exit_code, result.output) == (1, "Error: broker 2 still runs\n")


def _up(monkeypatch: pytest.MonkeyPatch, data: Path, *options: str) -> tuple[Result, list[Layout]]:
    """Run `automq up` until brokers would start. Return the result, and the layout if the command got that far."""
    layouts: list[Layout] = []

    async def run(layout: Layout) -> int:
        layouts.append(layout)
        return 0

    monkeypatch.setattr(up, "_run", run)
    monkeypatch.setattr(up, "_check_settings", lambda _: None)
    return CliRunner().invoke(up.command, ["--data", str(data), "--port", str(free_port_range(3)), *options]), layouts


@pytest.mark.parametrize("name", ["back\\slash", "my\\users\\", "two\nlines"])
def test_brokers_read_the_directory_as_it_was_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    _, (layout,) = _up(monkeypatch, tmp_path / name)
    settings = load_settings(config_file=layout.properties_file(1))
    assert (settings.admin_token_file, settings.bucket_uri) == (layout.token_file, layout.bucket)


@pytest.mark.parametrize(
    ("key", "options"),
    [
        ("s3.data.buckets", ("--bucket", "/named")),
        ("s3.data.buckets", ("--set", "s3.data.buckets=/named")),
        ("s3.wal.path", ("--wal", "s3")),
        ("s3.wal.path", ("--wal", "file")),
    ],
)
def test_output_names_the_bucket_and_warns_of_a_differing_variable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: str, options: tuple[str, ...]
) -> None:
    monkeypatch.setenv(variable_name(key), "s3://forgotten")
    result, (layout,) = _up(monkeypatch, tmp_path, *options)
    assert f"{variable_name(key)} is ignored" in result.output
    assert variable_name(key) not in layout.environment(1)


def test_a_variable_names_the_bucket_where_no_option_does(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AUTOMQ_S3_DATA_BUCKETS", "s3://meant")
    result, (layout,) = _up(monkeypatch, tmp_path)
    assert "AUTOMQ_" not in result.output
    assert layout.environment(1)["AUTOMQ_S3_DATA_BUCKETS"] == "s3://meant"


@pytest.mark.parametrize("key", ["automq.log.level", "num.partitions"])
def test_variable_that_overrides_set_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, key: str) -> None:
    monkeypatch.setenv(variable_name(key), "1")
    assert f"{variable_name(key)} overrides --set {key}" in _up(monkeypatch, tmp_path, "--set", f"{key}=2")[0].output


@pytest.mark.parametrize(
    "setting",
    ["node.id=1", "admin.listener=127.0.0.1:9644", "listeners=PLAINTEXT://:9092", "s3.wal.path=/mnt/wal.bin"],
)
def test_what_only_one_broker_can_have_is_refused_for_several(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    key, _, value = setting.partition("=")
    result, layouts = _up(monkeypatch, tmp_path, "--set", setting)
    assert (result.exit_code, layouts, f"--set N:{key}=" in result.output) == (1, [], True)
    assert not (tmp_path / "brokers").exists()
    assert _up(monkeypatch, tmp_path, "--set", f"1:{setting}")[0].exit_code == 0
    assert _up(monkeypatch, tmp_path / "one", "--set", setting, "--brokers", "1")[0].exit_code == 0
    monkeypatch.setenv(variable_name(key), value)
    result, layouts = _up(monkeypatch, tmp_path)
    assert (result.exit_code, layouts, f"unset {variable_name(key)}" in result.output) == (1, [], True)


def test_a_new_broker_takes_no_other_id_than_its_number(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    result, layouts = _up(monkeypatch, tmp_path, "--set", "2:node.id=7")
    assert (result.exit_code, layouts, "broker 2 cannot have node.id=7" in result.output) == (1, [], True)
    (tmp_path / "brokers" / "2").mkdir(parents=True)
    assert _up(monkeypatch, tmp_path, "--set", "2:node.id=7")[0].exit_code == 0


@pytest.mark.parametrize("setting", ["s3.wal.path=s3", "s3.wal.path=0@s3://logs", "admin.listener=127.0.0.1:0"])
def test_settings_that_brokers_can_share_are_accepted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    assert _up(monkeypatch, tmp_path, "--set", setting)[0].exit_code == 0


def test_a_run_with_wrong_options_does_not_ask_for_the_same_again(capsys: pytest.CaptureFixture[str]) -> None:
    up._warn_of_unflushed([2], Path("data"))
    assert "--wal and --set options with which the broker last ran" in capsys.readouterr().err


def test_a_run_that_leaves_the_bucket_of_earlier_ones_says_so(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    on_s3 = ("--bucket", "s3://orders", "--wal", "s3")
    first, (layout,) = _up(monkeypatch, tmp_path, *on_s3)
    asyncio.run(KnownClusters(layout).note("first"))
    assert "earlier runs" not in first.output + _up(monkeypatch, tmp_path, *on_s3)[0].output
    assert "had their topics in s3://orders" in _up(monkeypatch, tmp_path)[0].output
    monkeypatch.setenv("AUTOMQ_S3_DATA_BUCKETS", "s3://orders")
    assert "earlier runs" not in _up(monkeypatch, tmp_path)[0].output


def test_a_moved_directory_is_not_sent_back_to_the_bucket_it_had(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _, (layout,) = _up(monkeypatch, tmp_path / "old")
    Path(layout.bucket).mkdir()
    asyncio.run(KnownClusters(layout).note("first"))
    result, layouts = _up(monkeypatch, layout.data.rename(tmp_path / "new"))
    assert (len(layouts), "earlier runs" in result.output) == (1, False)


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize(
    "options", [("--bucket", "s3://orders?regoin=x"), ("--set", "s3.wal.path=s3://logs?regoin=x")], ids=["data", "log"]
)
def test_a_mistyped_bucket_uri_is_refused_before_a_broker_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...]
) -> None:
    monkeypatch.setattr(up, "_run", None)
    place = ("--data", str(tmp_path), "--brokers", "1", "--port", str(free_port_range(1)))
    result = CliRunner().invoke(up.command, [*place, *options])
    assert (result.exit_code, "did you mean 'region'?" in result.output) == (1, True)


@pytest.mark.parametrize(("wal", "in_bucket"), [("file", [3]), ("s3", [1, 2])])
def test_the_second_pool_has_the_other_kind_of_wal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wal: str, in_bucket: list[int]
) -> None:
    result, (layout,) = _up(monkeypatch, tmp_path, "--brokers", "2", "--second-pool", "1", "--wal", wal)
    paths = {each: layout.properties_file(each).read_text().rpartition("s3.wal.path=")[2] for each in layout.ports}
    assert list(paths) == [1, 2, 3]
    assert [each for each, path in paths.items() if path == "s3\n"] == in_bucket
    assert f"WAL in the bucket: {', '.join(map(str, in_bucket))}" in result.output


def _wal_bytes(layout: Layout) -> list[int]:
    return [load_settings(config_file=layout.properties_file(each)).wal.capacity for each in layout.ports]


def test_a_new_directory_has_small_wals_at_every_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(2):
        _, (layout,) = _up(monkeypatch, tmp_path)
        assert _wal_bytes(layout) == [128 << 20] * 3


@pytest.mark.parametrize("wal", ["brokers/1/wal", "wal"])
def test_an_existing_directory_keeps_its_wals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wal: str) -> None:
    (tmp_path / wal).mkdir(parents=True)
    _, (layout,) = _up(monkeypatch, tmp_path)
    assert _wal_bytes(layout) == [1 << 30] * 3


@pytest.mark.parametrize("setting", ["s3.wal.upload.threshold=200000000", "s3.wal.path=s3"])
def test_a_tuned_wal_is_not_made_small(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str) -> None:
    _, (layout,) = _up(monkeypatch, tmp_path, "--set", f"2:{setting}")
    assert _wal_bytes(layout) == [128 << 20, 1 << 30, 128 << 20]


def test_a_data_directory_in_memory_gets_a_warning(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mount(monkeypatch, tmp_path, "tmpfs")
    result, _ = _up(monkeypatch, tmp_path)
    assert f"Warning: the data directory {tmp_path} is on tmpfs" in result.stderr


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
def test_a_kafka_on_all_addresses_is_noticed_on_macos(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, family: socket.AddressFamily
) -> None:
    port = free_port_range(3)
    macos_with_listener(monkeypatch, family, port)
    result, _ = _up(monkeypatch, tmp_path, "--port", str(port))
    assert (result.exit_code, f"port {port} of broker 1 is in use" in result.output) == (1, True)
    assert _up(monkeypatch, tmp_path)[0].exit_code == 0


def test_a_kafka_on_ipv6_loopback_is_noticed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    port = free_port_range(3)
    try:
        other = socket.create_server(("::1", port), family=socket.AF_INET6)
    except OSError:
        pytest.skip("needs IPv6")
    with other:
        result, _ = _up(monkeypatch, tmp_path, "--port", str(port))
    assert f"port {port} of broker 1 is in use" in result.output
