"""A reader at a terminal who copies each command of the first pages, and answers what is asked."""

import os
import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from textwrap import dedent

import pexpect

from tests.real.lab import wait_for

BLOCK = re.compile(r"((?:^(?!    ).+\n)+)\n+((?:^    .+\n)+)", re.MULTILINE)
IN_PSQL = "in `psql`, run"
FINDS_SOMETHING = ("tuchanka alarms",)
UNTIL_CTRL_C = {" measure ": "was acknowledged"}
"""What a command that never ends has to show before the reader interrupts it."""
AWAITED = {
    " power-off ": "sudo .venv/bin/tuchanka status | grep 'running alone on'",
    " power-on ": "sudo .venv/bin/tuchanka status",
}
"""What has to succeed after a command before the reader goes on."""
LONGEST_S = 900


def commands(text: str) -> Iterator[tuple[str, str]]:
    """Yield each command with the paragraph before it; what is left running is one command."""
    for paragraph, block in BLOCK.findall(re.sub(r"^```.*?^```", "", text, flags=re.DOTALL | re.MULTILINE)):
        lines = dedent(block).replace("\\\n", "").splitlines()
        yield from ((paragraph, line) for line in ([" && ".join(lines)] if "second terminal" in paragraph else lines))


class Reader:
    """Types into terminals of which each runs ``shell``, with the command as its last argument."""

    def __init__(self, shell: Sequence[str], folder: Path) -> None:
        self.shell, self.folder = shell, folder
        self.seen: list[str] = []

    def open(self, command: str) -> pexpect.spawn:
        environment = {**os.environ, "TERM": "xterm", "PAGER": "cat"}
        return pexpect.spawn(
            self.shell[0],
            [*self.shell[1:], command],
            cwd=self.folder,
            env=environment,
            encoding="utf-8",
            codec_errors="replace",
            dimensions=(40, 80),
            timeout=LONGEST_S,
        )

    def run(self, command: str, in_psql: Sequence[str] = ()) -> tuple[int, str]:
        """Return the exit status of a command, and what it showed."""
        shown, statements = "", iter(in_psql)
        prompts = ["postgres=# ", "Password for user app: ", r"\[y/N\]"]
        signs = [sign for words, sign in UNTIL_CTRL_C.items() if words in command]
        with self.open(command) as terminal:
            while asked := terminal.expect([pexpect.EOF, *prompts, *signs]):
                shown += terminal.before + terminal.after
                if asked > len(prompts):
                    signs.clear()
                    terminal.sendintr()
                else:
                    terminal.sendline(next(statements) if asked == 1 else "secret" if asked == 2 else "y")
            return terminal.wait(), shown + terminal.before

    def wait_until(self, command: str) -> None:
        """Repeat a command until it succeeds, as a person does before the next command."""
        wait_for(lambda: not self.run(command)[0], f"the success of {command!r}", seconds=LONGEST_S / 5, every=1)

    def find_output(self, words: str) -> str:
        """Return the output of the last command that contained these words."""
        parts = (text.partition("\n") for text in reversed(self.seen))
        return next(output for command, _, output in parts if words in command)

    def follow(self, text: str) -> None:
        """Run every command of a text; none may fail, and what is left running still runs at the end."""
        found = list(commands(text))
        statements = [command for paragraph, command in found if IN_PSQL in paragraph]
        with ExitStack() as terminals:
            beside = []
            for paragraph, command in found:
                if "second terminal" in paragraph:
                    beside.append(terminals.enter_context(self.open(command)))
                    if port := re.search(r"-L [\d.]+:(\d+)", command):
                        self.wait_until(f"ss -ltn | grep ':{port[1]} '")
                elif command not in statements:
                    assert [terminal.read() for terminal in beside if not terminal.isalive()] == []
                    status, shown = self.run(command, statements)
                    self.seen.append(f"$ {command}\n{shown}")
                    assert status == int(command.endswith(FINDS_SOMETHING)), self.seen[-1]
                    assert "ERROR" not in shown, self.seen[-1]
                    for words, question in AWAITED.items():
                        if words in command:
                            self.wait_until(question)
