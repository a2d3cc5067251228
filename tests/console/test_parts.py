"""The console's rules and bounds that need no running broker."""

import asyncio
import gzip
import ssl
from pathlib import Path
from types import SimpleNamespace

import pytest
from aiokafka.partitioner import murmur2 as reference_murmur2
from automq_broker.assembly.console import console_url
from automq_broker.console import assets, scan, sessions
from automq_broker.console.access import console_access
from automq_broker.console.activity import RateHistory
from automq_broker.console.app import Console
from automq_broker.console.problems import ADVICE
from automq_broker.console.scan import Filter, Scan
from automq_broker.console.sending import murmur2
from automq_broker.console.sessions import AccessPolicy, Credentials, Sessions
from automq_broker.handlers.authorization import EverythingAllowed
from automq_broker.kafka_client.properties import ClusterEndpoint, login_of, target_of
from automq_broker.kernel.errors import Refused, Retry
from automq_broker.metadata.rows import Endpoint
from automq_broker.settings import load_settings
from automq_broker.wire.records import Record, encode_batch
from console.visiting import post
from fakes.security.certificates import Authority
from fakes.virtual_time import run_virtual
from hypothesis import HealthCheck, given
from hypothesis import settings as hypothesis_settings
from hypothesis import strategies as st

_SECOND = "listeners=PLAINTEXT://127.0.0.1:1,{}://127.0.0.1:2"


@pytest.mark.parametrize(
    ("lines", "is_open", "token_reads_records", "mechanisms"),
    [
        ([], True, True, []),
        (["admin.listener=[::1]:9644"], True, True, []),
        (["admin.listener=0.0.0.0:9644"], False, True, []),
        (["admin.listener=:9644"], False, True, []),
        (["automq.console.mode=login"], False, True, []),
        ([_SECOND.format("SASL_SSL"), "sasl.enabled.mechanisms=PLAIN"], False, False, ["PLAIN"]),
        ([_SECOND.format("SSL"), "ssl.client.auth=required"], False, False, []),
        ([_SECOND.format("SSL"), "ssl.client.auth=requested"], True, True, []),
    ],
)
def test_who_gets_in_follows_from_the_listeners(
    tmp_path: Path, lines: list[str], is_open: bool, token_reads_records: bool, mechanisms: list[str]
) -> None:
    authority, file = Authority(tmp_path, "authority"), tmp_path / "server.properties"
    file.write_text(
        "\n".join(
            [*lines, f"ssl.keystore.location={authority.issue('broker')}", f"ssl.truststore.location={authority.file}"]
        )
    )
    settings = load_settings(config_file=file)
    endpoints = [
        Endpoint(listener=e.name, host=e.host, port=e.port, security_protocol=e.protocol) for e in settings.listeners
    ]
    metadata = SimpleNamespace(state=SimpleNamespace(nodes={1: SimpleNamespace(endpoints=endpoints)}))
    access = console_access(settings, metadata, None, EverythingAllowed(), lambda _: ssl.create_default_context)
    assert (access.is_open, access.shared is not None, access.mechanisms) == (is_open, token_reads_records, mechanisms)


@pytest.mark.parametrize(
    ("line", "url"),
    [
        ("admin.listener=[::1]:9645", "http://[::1]:9645/console/"),
        ("admin.listener=0.0.0.0:9644", "http://kafka-1.example:9644/console/"),
        ("automq.console.mode=off", None),
    ],
)
def test_other_consoles_get_an_address_that_a_browser_can_open(tmp_path: Path, line: str, url: str | None) -> None:
    file = tmp_path / "server.properties"
    file.write_text(f"advertised.listeners=PLAINTEXT://kafka-1.example:9092\n{line}")
    assert console_url(load_settings(config_file=file)) == url


def test_sessions_end_when_idle_when_old_and_when_too_many() -> None:
    async def scenario() -> None:
        kept = Sessions(AccessPolicy(target=ClusterEndpoint(bootstrap=[]), is_local=False, admits="Bearer t".__eq__))
        oldest, idle, busy, *_ = [
            await kept.log_in(Credentials(token="t"), "") for _ in range(sessions.SESSIONS_MAX + 1)
        ]
        assert kept.visitor(oldest) is None
        assert kept.visitor(idle)
        for _ in range(sessions.LIFETIME_S // sessions.IDLE_S):
            await asyncio.sleep(sessions.IDLE_S - 1)
            assert kept.visitor(busy)
        assert kept.visitor(idle) is None
        await asyncio.sleep(60)
        assert kept.visitor(busy) is None

    run_virtual(scenario())


def test_a_password_from_another_machine_is_not_even_tried_by_default() -> None:
    kept = Sessions(AccessPolicy(target=ClusterEndpoint(bootstrap=[]), is_local=False, mechanisms=["PLAIN"]))
    with pytest.raises(Refused, match="mode=login"):
        run_virtual(kept.log_in(Credentials(user="alice", password="guess"), "192.0.2.1"))


def test_the_history_is_the_last_hour_in_bytes_a_second() -> None:
    async def scenario() -> list[list[float]]:
        now = asyncio.get_running_loop().time
        history = RateHistory(
            SimpleNamespace(monotonic=now, now_ms=lambda: now() * 1000 + 1234), lambda: (now() * 100, now() * 300)
        )
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(history.run(), 5000)
        return history.since(0)

    points = run_virtual(scenario())
    assert len(points) == 720
    assert {(at % 5, bytes_in, bytes_out) for at, bytes_in, bytes_out, _ in points} == {(0, 100, 300)}


@pytest.mark.parametrize("compression", range(5))
def test_steps_are_bounded_and_together_show_each_record_once(compression: int) -> None:
    kept = [Record(offset=offset, value=b"v") for offset in range(0, 1500, 3)]
    marker = encode_batch([Record(key=b"marker")], base_offset=1500, is_control=True)
    last = encode_batch([Record(), Record()], base_offset=1501)
    batches = memoryview(encode_batch(kept, compression=compression) + marker + last + last[:-1])
    position, steps = 4, []
    while position < 1502:
        step = Scan(Filter())
        position = step.read(0, batches, position, 1502)
        steps.append([record["offset"] for record in step.records])
    assert max(map(len, steps)) == scan.MATCHES_MAX
    assert [offset for step in steps for offset in step] == [*range(6, 1500, 3), 1501]


def test_a_large_value_is_searched_whole_and_cut_and_a_huge_batch_is_named() -> None:
    large = encode_batch([Record(value=bytes(500_000) + b"needle")])
    huge = encode_batch([Record(value=bytes(20 << 20))], base_offset=1, compression=4)
    step = Scan(Filter(value="needle"))
    assert step.read(7, memoryview(large + huge), 0, 5) == 2
    assert step.records[0]["value"]["size"] == 500_006
    assert len(step.records[0]["value"]["base64"]) < 2 * scan.FIELD_BYTES_MAX
    assert step.notes[0].startswith("offsets 1 to 1 of partition 7 cannot be shown")


def test_a_record_must_pass_every_part_of_a_filter() -> None:
    wanted = Record(key=b"a key", value=b"a value", headers=[("empty", None), ("from", b"shop")])
    others = [wanted._replace(key=None), wanted._replace(value=b"VALUE"), wanted._replace(headers=[("to", b"shop")])]
    step = Scan(Filter(key="key", value="value", header="from=shop"))
    step.read(0, memoryview(encode_batch([*others, wanted])), 0, 4)
    assert [record["offset"] for record in step.records] == [3]


def test_a_record_with_too_many_headers_is_named_instead_of_parsed() -> None:
    most, more = (encode_batch([Record(headers=[("", None)] * (10_000 + n))], base_offset=n) for n in (0, 1))
    step = Scan(Filter())
    assert step.read(0, memoryview(most + more), 0, 2) == 2
    assert [record["header_count"] for record in step.records] == [10_000]
    assert "10001 headers" in step.notes[0]


def test_a_step_shows_one_mebibyte() -> None:
    batch = encode_batch([Record(value=bytes(64 << 10))] * 20)
    assert Scan(Filter()).read(0, memoryview(batch), 0, 20) == 16


@pytest.mark.parametrize(("count", "size"), [(15_000, 0), (6, 1 << 20)])
def test_records_before_the_range_count_towards_a_step(count: int, size: int) -> None:
    batch, step = memoryview(encode_batch([Record(value=bytes(size))] * count, compression=4)), Scan(Filter())
    positions = [step.read(partition, batch, count - 1, count) for partition in range(3)]
    assert positions == [count, count, count - 1]
    assert step.scanned == 2


def test_a_batch_behind_a_gap_of_compaction_is_not_decompressed_before_its_turn() -> None:
    huge, step = encode_batch([Record(value=bytes(9 << 20))], base_offset=50, compression=4), Scan(Filter())
    assert step.read(0, memoryview(huge), 0, 50) == 50
    assert step.notes == []


def test_searches_that_hang_are_limited_and_leave_room_for_other_calls() -> None:
    async def hang(_: str) -> None:
        await asyncio.sleep(20)
        raise Retry("timed out")

    async def scenario() -> None:
        access = AccessPolicy(
            target=ClusterEndpoint(bootstrap=[]), is_local=False, is_open=True, shared=SimpleNamespace(topic=hang)
        )
        console = Console(access, None, None)
        searches = [asyncio.create_task(post(console, "records", topic="t", ranges=[])) for _ in range(40)]
        await asyncio.sleep(1)
        assert await post(console, "logout") == (200, {})
        assert sum(not each.done() for each in searches) == 8
        await asyncio.gather(*searches)

    run_virtual(scenario())


@hypothesis_settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.binary(max_size=40))
def test_keys_are_hashed_as_other_clients_hash_them(key: bytes) -> None:
    assert murmur2(key) == reference_murmur2(key)


@pytest.mark.parametrize(
    ("properties", "words"),
    [
        ({"bootstrap.servers": "a..b:9092"}, "not a broker address"),
        ({"bootstrap.servers": "localhost:99999"}, "not a broker address"),
        ({"security.protocol": "TLS"}, "is not one of"),
        ({"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "GSSAPI"}, "but not 'GSSAPI'"),
        ({"security.protocol": "sasl_plaintext ", "sasl.mechanism": "PLAIN"}, "sasl.jaas.config"),
        ({"security.protocol": "SSL", "ssl.ca.location": "missing.pem"}, "missing.pem cannot be used"),
    ],
)
def test_client_properties_that_cannot_work_are_refused_by_name(properties: dict[str, str], words: str) -> None:
    with pytest.raises(Refused, match=words):
        target_of("localhost:9092", properties)
        login_of(properties)


def test_every_runbook_that_is_named_is_shipped() -> None:
    assert ADVICE.keys() <= {page.stem for page in (assets.ROOT / "runbooks").iterdir()}


def test_the_files_are_small_and_libraries_have_their_licences() -> None:
    assert sum(len(gzip.compress(path.read_bytes())) for path in assets.ROOT.rglob("*.*")) < 400 << 10
    vendor = assets.ROOT / "vendor"
    assert {path.parent for path in vendor.rglob("*.js")} == {path.parent for path in vendor.rglob("LICENSE")}
