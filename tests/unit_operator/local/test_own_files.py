"""`automq up` keeps managing its brokers when its files are replaced or deleted."""

import shutil
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

import pytest
from automq_broker.admin.token import Token
from automq_broker.contract.local import UP_LOCK_FILE
from automq_operator.broker_api import BrokerApi
from automq_operator.loop import StepFailedError
from automq_operator.persisted_state import RecoveryKey
from automq_operator.platforms.local.layout import lay_out
from automq_operator.steps import CreateAdopter, StartBroker
from automq_operator.world import Broker, Status
from unit_operator.local.support import on_a_bench

START = StartBroker(node_id=2, reason="")
ADOPT = CreateAdopter(
    key=RecoveryKey(node_id=2, broker_epoch=5, volume="v"), granted_epoch=7, beside=1, attempt=1, reason=""
)


@pytest.fixture
def guarded(tmp_path):
    """The address of an admin server that requires the token, as a broker does."""

    class Guard(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response_only(
                200 if Token(tmp_path / "admin.token").admits(self.headers["Authorization"]) else 401
            )
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Guard) as server:
        Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server.server_address
        server.shutdown()


@pytest.mark.parametrize(
    "saved",
    [
        b"0123456789abcdef\n",
        "0123456789abcdef\r\n".encode("utf-8-sig"),
        "ein Paßwort für 20 €".encode(),
        None,
    ],
)
def test_brokers_are_still_reached_after_the_token_is_replaced_or_deleted(tmp_path, guarded, saved):
    async def body(bench):
        path = bench.layout.token_file
        former = path.read_text().strip()
        api = BrokerApi({1: guarded}, former)
        _, platform = bench.up(api)
        await platform.observe()
        path.unlink()
        if saved:
            path.write_bytes(saved)
        assert not (await platform.observe()).waiting_for
        assert await api.is_ready(1)
        assert not await BrokerApi({1: guarded}, former).is_ready(1)
        assert path.read_bytes() == saved if saved else path.stat().st_mode & 0o077 == 0
        path.write_text("replaced just before the stop")
        await platform.final_brokers()
        assert await api.is_ready(1)

    on_a_bench(tmp_path, body)


@pytest.mark.parametrize(
    "saved", [b"", b"short", b"0123456789abcdef\nand a second line", "0123456789abcdef".encode("utf-16")]
)
def test_a_file_that_holds_no_token_is_named_and_left_alone(tmp_path, saved):
    async def body(bench):
        _, platform = bench.up(BrokerApi({}, ""))
        bench.layout.token_file.write_bytes(saved)
        assert "admin.token to hold one line" in (await platform.observe()).waiting_for
        assert bench.layout.token_file.read_bytes() == saved

    on_a_bench(tmp_path, body)


def test_no_token_is_written_into_a_directory_that_is_no_longer_its_own(tmp_path):
    async def body(bench):
        (tmp_path / UP_LOCK_FILE).touch()
        _, platform = bench.up(BrokerApi({}, ""))
        shutil.rmtree(tmp_path)
        tmp_path.mkdir()
        await platform.observe()
        assert not list(tmp_path.iterdir())

    on_a_bench(tmp_path, body)


@pytest.mark.parametrize("step", [START, ADOPT], ids=["broker", "adopter"])
@pytest.mark.parametrize("is_deleted", [True, False], ids=["deleted", "edited"])
def test_a_start_gets_its_settings_and_a_secret_back_and_keeps_what_is_there(tmp_path, step, is_deleted):
    async def body(bench):
        if step is ADOPT:  # also for a broker that is no longer wanted
            bench.layout = lay_out(tmp_path, brokers=1, bucket=None, port=None, settings=())
        fleet, platform = bench.up(BrokerApi({}, ""))
        properties, secret = bench.layout.properties_file(2), bench.layout.secret_file
        settings, former = properties.read_text(), secret.read_text()
        if is_deleted:
            properties.unlink()
            secret.unlink()
        else:
            properties.write_text(settings := f"{settings}num.partitions=4\n")
        await platform.act(step)
        bench.processes += [*fleet.brokers.values(), *fleet.adopters.values()]
        assert properties.read_text() == settings
        assert (secret.read_text() != former) is is_deleted

    on_a_bench(tmp_path, body)


def test_missing_folder_is_created_only_once_nothing_depends_on_its_wal(tmp_path):
    def known(partitions_open):
        return (Broker(node_id=2, status=Status.STOPPED, broker_epoch=5, volume="v", partitions_open=partitions_open),)

    async def body(bench):
        fleet, platform = bench.up(BrokerApi({}, ""))
        shutil.rmtree(bench.layout.broker(2))
        for brokers in None, known(1):
            platform.known = brokers
            with pytest.raises(StepFailedError, match="brokers/2 is missing: put it back"):
                await platform.act(START)
        assert not bench.layout.broker(2).exists()
        platform.known = known(0)
        await platform.act(START)
        bench.processes += fleet.brokers.values()
        assert bench.layout.properties_file(2).exists()

    on_a_bench(tmp_path, body)
