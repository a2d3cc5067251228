"""Which keys and values a filter's text is found in."""

import pytest
from automq_broker.console.matching import Substring


@pytest.mark.parametrize(
    ("text", "data", "is_found"),
    [
        ('  "status": "blocked",', rb'{"status":"blocked","n":1}', True),
        ('"status":"blocked"', b'{\n "status" : "blocked"\n}', True),
        ('"tags": [     1,     2   ]', rb'{"tags":[1,2]}', True),
        ("Zoë 🙂", rb'{"name":"Zo\u00EB \ud83d\ude42"}', True),
        (r'"name": "Zo\u00eb"', rb'{"name":"Zo\u00eb"}', True),
        ('say "a/b"', rb'["say \"a\/b\""]', True),
        (r"C:\new", rb'["C:\\new"]', True),
        ("ë", rb'["\\u00eb", "\ud800"]', False),
        ('"name": "a b"', rb'{"name":"ab"}', False),
        pytest.param('"name": "Zoë"', b"[" + b"1," * 40_000 + rb'{"name":"Zo\u00eb"}]', True, id="large"),
        ("a, b", b"a,b is not JSON", False),
    ],
)
def test_json_is_matched_whatever_its_layout_and_escapes(text: str, data: bytes, is_found: bool) -> None:
    assert Substring(text).is_in(data) == is_found
