"""Keeps text that users chose, such as a group id, from acting on a terminal or a shell.

Any client can choose such a name, and an administrator reads it or pastes a command that contains it.
"""

import shlex
from collections.abc import Sequence


def printable(text: str) -> str:
    r"""Return the text with each character that a terminal would not simply show written as an escape, such as `\x1b`.

    That includes line breaks, which could imitate the rows of a table. A second call changes nothing.
    """
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode() for each in text)


def shell_command(program: str, *arguments: object, options: Sequence[object] = ()) -> str:
    """Return a command line that gives the program exactly these options and positional arguments.

    `program` is the fixed beginning, such as "automq group delete", and is not quoted. `options` has the options' names
    and values. If an argument begins with a dash, `--` keeps the program from taking it for an option.
    """
    end_of_options = ["--"] if any(str(each).startswith("-") for each in arguments) else []
    return " ".join([program, *(shell_word(str(each)) for each in (*options, *end_of_options, *arguments))])


def shell_word(word: str) -> str:
    """Quote one word for a POSIX shell. The result is printable and has no backtick, which ends a command in a message."""
    if word.isprintable() and "`" not in word:
        return shlex.quote(word)
    # No argument can contain NUL. The shell would cut the word there, and the command would act on another name.
    data = word.replace("\0", printable("\0")).encode(errors="surrogateescape")
    return "$'" + "".join(chr(each) if bytes([each]).isalnum() else f"\\x{each:02x}" for each in data) + "'"
