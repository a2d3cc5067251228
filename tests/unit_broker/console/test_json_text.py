"""The encoding of the console's responses."""

import json

from automq_broker.console.values import json_text
from automq_broker.kernel.steps import finish


def test_encoding_in_steps_gives_the_text_of_json_dumps():
    response = {"reports": {1: {"rows": [("é", [n]) for n in range(250)]}, 2: None}, 'a"': [], "b": {}, "c": (1.5,)}
    assert finish(json_text(response)) == json.dumps(response, separators=(",", ":"))
