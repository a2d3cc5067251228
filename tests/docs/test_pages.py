"""Links, references to the manual from other files, and the word budget of the manual."""

import re

import pytest
from docs.markdown_support import ROOT, files, is_valid, name, pages, relative_links

WORDS_MAX = 156_000
REFERENCE = re.compile(r"(?<![\w/.-])docs/[\w/.-]+\.md(?:#[\w-]+)?")
MANUAL = [page for page in pages() if name(page).startswith("docs/")]


def test_broken_links_are_found(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(
        "# The `WAL`, in short\n## Check\n## Check\n```bash\n# comment [x](in-code.md)\n```\n"
        "[a](#the-wal-in-short) [b](page.md#check-1) [c](https://example.com) `[d](in-code.md)`\n"
        "[e](#comment)\n    ![f](gone.png) [g](page.md#check-2)\n"
    )
    broken = [link for link in relative_links(page.read_text()) if not is_valid(page, link)]
    assert broken == ["#comment", "gone.png", "page.md#check-2"]


@pytest.mark.parametrize("page", pages(), ids=name)
def test_links_and_anchors_exist(page):
    assert [link for link in relative_links(page.read_text()) if not is_valid(page, link)] == []


def test_references_to_the_manual_exist():
    sources = [file for file in files() if file.suffix != ".png" and not name(file).startswith("tests/docs/")]
    found = {(name(file), each) for file in sources for each in REFERENCE.findall(file.read_text(errors="replace"))}
    assert len(found) > 50
    broken = [f"{source}: {each}" for source, each in sorted(found) if not is_valid(ROOT / "README.md", each)]
    assert not broken, "\n".join(broken)


JAVA_TOOL = re.compile(
    r"\bkafka-(acls|configs|topics|transactions|features|groups|storage|cluster\.sh|get-offsets|delete-records|log-dirs"
    r"|leader-election|reassign-partitions|client-metrics|delegation-tokens|metadata-\w+|console-[\w-]+"
    r"|(consumer|share|streams)-groups|streams-application-reset|[\w-]+-perf-test|[\w-]+\.sh)\b"
)
ABOUT_JAVA_TOOLS = {
    "docs/concepts/differences-from-kafka.md",
    "docs/reference/link-logins.md",  # its commands run against the Kafka cluster that a migration leaves
    "docs/reference/protocol.md",
}


def test_no_guide_needs_a_java_tool():
    """The image has none. Only pages about Kafka's tools and migrations, and the design decisions, name them."""
    guides = [file for file in files() if name(file).startswith(("README", "docs/", "charts/", "examples/"))]
    found = [
        f"{name(file)}: {tool[0]}"
        for file in guides
        if name(file) not in ABOUT_JAVA_TOOLS and not name(file).startswith("docs/decisions/")
        for tool in JAVA_TOOL.finditer(file.read_text(errors="replace"))
    ]
    assert found == []


def test_the_manual_is_within_its_word_budget():
    """Words are counted as by `wc -w`. Meet the budget by removing subjects, not by compressing sentences."""
    assert sum(len(page.read_text().split()) for page in MANUAL) <= WORDS_MAX


def test_every_page_can_be_reached_from_the_index():
    reached, waiting = set(), [ROOT / "docs" / "index.md"]
    while waiting:
        page = waiting.pop()
        if page not in reached and page.suffix == ".md" and page.exists():
            reached.add(page)
            waiting += [(page.parent / link.partition("#")[0]).resolve() for link in relative_links(page.read_text())]
    assert [name(page) for page in MANUAL if page not in reached] == []
