"""Programs decide by a refusal's code."""

import json
from dataclasses import replace

import pytest
from automq_broker.admin import api
from automq_broker.commands.common.admin_client import AdminClient, ErrorResponse
from automq_broker.commands.link.client import LinkClient
from automq_broker.contract import admin
from automq_broker.contract.admin import links
from fakes.metadata.admin_api import TOKEN, serving
from fakes.metadata.meta_world import MetaWorld


def test_the_link_command_creates_the_token_that_a_single_broker_asks_for(tmp_path, monkeypatch):
    problem = api.problem

    def rewritten(*arguments, **named):
        response = problem(*arguments, **named)
        return replace(response, body=json.dumps(json.loads(response.body) | {"detail": "other words"}).encode())

    monkeypatch.setattr(api, "problem", rewritten)
    with serving(MetaWorld(nodes=1), token_file=None, link_token_file=tmp_path / "link.token") as url:
        LinkClient([url], None, None, tmp_path).apply(links.LinksRequest(delete=("old",)))
    assert (tmp_path / "link.token").exists()


def test_an_unknown_broker_link_and_route_have_different_codes(tmp_path):
    def code_of(*request, **query):
        with pytest.raises(ErrorResponse) as raised:
            AdminClient([url], token=TOKEN).send_request(*request, **query)
        return raised.value.code

    (tmp_path / "token").write_text(TOKEN)
    with serving(MetaWorld(nodes=1), token_file=tmp_path / "token") as url:
        assert code_of(admin.DRAIN, admin.Drained, admin.DrainRequest(node_id=99)) == "UnknownBroker"
        assert code_of(admin.LINK_STATUS, links.LinkStatus, link="absent") == "UnknownLink"
        assert code_of(admin.CLUSTER.model_copy(update={"path": "/v1/absent"}), admin.Cluster) == ""
