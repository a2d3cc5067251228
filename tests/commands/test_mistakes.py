"""The commands for topics and records explain ordinary mistakes."""

import pytest
from automq_broker.cli import OK, USAGE, run
from commands.world import started


@pytest.mark.thorough
def test_a_misspelt_topic_and_a_read_from_the_end_get_a_notice(tmp_path, capsys):
    (lines := tmp_path / "lines").write_text("a\n")
    broker = started(tmp_path)

    def errors_of(*words):
        assert run([*words, "--bootstrap-server", broker.bootstrap]) == OK
        return capsys.readouterr().err

    try:
        errors_of("topic", "create", "orders")
        assert "created" not in errors_of("produce", "orders", "--file", str(lines))
        notice = "topic 'ordrs' did not exist, and was created with the broker's defaults. Did you mean 'orders'?"
        assert notice in errors_of("produce", "ordrs", "--file", str(lines))
        assert "Add --from-beginning" in errors_of("consume", "orders", "--until-end")
        assert errors_of("consume", "orders", "--until-end", "--from-beginning") == ""
    finally:
        broker.stop()


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("topic list --bootstrap-server http://localhost:9092", "is a web address; write a Kafka listener's HOST:PORT"),
        ("produce --topic orders", "The topic is an argument here: automq produce TOPIC"),
        ("topic describe --topic orders", "The topic is an argument here: automq topic describe TOPIC"),
    ],
)
def test_a_usage_error_says_what_to_type(words, hint, capsys):
    assert run(words.split()) == USAGE
    assert hint in capsys.readouterr().err
