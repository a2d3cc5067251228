"""Tests that the messages which the troubleshooting pages quote still exist in the source.

A code span of several words counts as a message, unless it looks like a command, a query or a setting. An ellipsis
stands for variable text. The fixed parts must occur, in order, in one string literal.
"""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PAGES = (
    "troubleshoot/*.md",
    "runbooks/*.md",
    "operate/automq-up.md",
    "operate/repair.md",
    "operate/backup-and-restore.md",
    "operate/recover.md",
    "operate/recreate-a-cluster.md",
    "operate/restore-metadata.md",
    "reference/storage.md",
)
NOT_A_MESSAGE = re.compile(r"(automq|kubectl|helm|kcat|curl|fuser|sum) |kafka-|--|.*automq_\w|[\w.]+: \w+$|\d+ / \(")


def quoted_messages(page):
    prose = re.sub(r"```.*?```", "", page, flags=re.DOTALL)
    spans = (" ".join(span.split()) for span in re.findall(r"`([^`]+)`", prose))
    return [span for span in spans if " " in span and not NOT_A_MESSAGE.match(span)]


def string_literals(source):
    """Yield the strings of a module, without its docstrings. An ellipsis replaces each field of an f-string."""
    pending = [ast.parse(source)]
    while pending:
        node = pending.pop()
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            continue
        if isinstance(node, ast.JoinedStr):
            yield "".join(part.value if isinstance(part, ast.Constant) else "…" for part in node.values)
        elif isinstance(node, ast.Constant) and isinstance(node.value, str):
            yield node.value
        pending.extend(ast.iter_child_nodes(node))


def occurs(message, literals):
    parts = [part.strip() for part in message.split("…") if part.strip()]
    pattern = re.compile(".*".join(map(re.escape, parts)), re.DOTALL)
    return any(pattern.search(literal) for literal in literals if parts[0] in literal)


@pytest.mark.thorough
def test_every_quoted_message_occurs_in_the_source():
    modules = [*ROOT.glob("broker/automq_broker/**/*.py"), *ROOT.glob("operator/automq_operator/**/*.py")]
    literals = {text for module in modules for text in string_literals(module.read_text(encoding="utf-8"))}
    pages = [page for pattern in PAGES for page in (ROOT / "docs").glob(pattern)]
    quotes = [(page.name, quote) for page in pages for quote in quoted_messages(page.read_text(encoding="utf-8"))]
    assert len(quotes) > 80
    assert [(name, quote) for name, quote in quotes if not occurs(quote, literals)] == []


def test_a_reworded_message_is_not_found_in_a_docstring_or_a_comment():
    source = '"""node 1 is gone"""\n# node 1 is gone\nlog.error(f"node {node} is " "missing")'
    literals = set(string_literals(source))
    assert occurs("node … is missing", literals)
    assert not occurs("node … is gone", literals)
    assert not occurs("missing … node", literals)


def test_commands_and_code_blocks_are_not_messages():
    page = "Run `automq cluster status` after `the bucket\nfails`.\n\n```bash\necho `some words`\n```\n"
    assert quoted_messages(page) == ["the bucket fails"]
