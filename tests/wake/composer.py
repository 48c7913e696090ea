"""A raw-mode terminal application with an agent-style input box (a composer).

It logs its input as JSON lines. Options simulate chunked reads, an ignored Enter, a dialog, a hidden cursor,
paste placeholders and missing bracketed paste support.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import select
import sys
import termios
import time
import tty

PASTE_BEGIN = b"\x1b[200~"
PASTE_END = b"\x1b[201~"


class Composer:
    """The input box that prompts are typed into."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.text = ""
        self.waiting = b""
        self.pasting = False
        self.enters = 0
        self.pasted_at = 0.0
        self.dialog = options.dialog
        self.log = open(options.log, "a", buffering=1)  # noqa: SIM115 - stays open until the process exits
        self.rng = random.Random(options.chunks)

    def log_event(self, **line: object) -> None:
        self.log.write(json.dumps(line) + "\n")

    def draw(self) -> None:
        if self.dialog:
            shown = "\x1b[H\x1b[2JAllow this command?\r\n> 1. Yes\r\n  2. No\r\n\x1b[?25l"
        elif self.options.hidden_cursor:
            hint = "\x1b[2mask me anything\x1b[22m" if not self.text else self.text.replace("\n", "\r\n  ")
            shown = f"\x1b[H\x1b[2J{self.options.banner}\r\n> {hint}\x1b[7m \x1b[27m\r\n\r\n  ready\x1b[?25l"
        elif self.options.placeholder and len(self.text) > 1_000:
            shown = f"\x1b[H\x1b[2J> [Pasted Content {len(self.text)} chars]"
        else:
            shown = "\x1b[H\x1b[2J> " + self.text.replace("\n", "\r\n  ")
        if not (self.dialog or self.options.hidden_cursor):
            shown += "\x1b[?25h"
        os.write(1, shown.encode())

    def enter(self) -> None:
        self.enters += 1
        if self.dialog:
            self.log_event(event="chosen", choice="Yes")
            self.dialog = False
        elif self.enters <= self.options.deaf_enters:
            self.log_event(event="ignored")
        elif time.monotonic() - self.pasted_at < self.options.slow_paste:
            self.text += "\n"  # agents treat an Enter right after a paste as part of the paste
        else:
            self.log_event(event="submit", text=self.text)
            self.text = ""

    def take(self, data: bytes) -> None:
        self.waiting += data
        while self.waiting and self.step():
            pass
        self.draw()

    def step(self) -> bool:
        """Consume one paste or key from the buffer. Return False if more input is needed."""
        if self.pasting:
            end = self.waiting.find(PASTE_END)
            if end < 0:
                return False
            pasted = self.waiting[:end].decode("utf-8", "replace")
            self.waiting = self.waiting[end + len(PASTE_END) :]
            self.pasting = False
            self.pasted_at = time.monotonic()
            self.log_event(event="paste", text=pasted)
            if not self.dialog:
                self.text += pasted.replace("\r", "\n")
            return True
        if PASTE_BEGIN.startswith(self.waiting[:6]) and len(self.waiting) < 6 and self.waiting[:1] == b"\x1b":
            return False
        if self.waiting.startswith(PASTE_BEGIN):
            self.waiting = self.waiting[6:]
            self.pasting = True
            return True
        return self.key()

    def key(self) -> bool:
        first = self.waiting[:1]
        if first == b"\r":
            self.waiting = self.waiting[1:]
            self.enter()
            return True
        if first == b"\x1b":
            found = re.match(rb"\x1b(\[[0-9;?]*[A-Za-z~])?", self.waiting)
            self.waiting = self.waiting[found.end() :]
            self.log_event(event="escape")
            return True
        if first < b" " or first == b"\x7f":
            self.waiting = self.waiting[1:]
            self.log_event(event="key", code=first[0])
            if first == b"\x15":
                self.text = ""
            return True
        size = 1 if first < b"\x80" else 2 if first < b"\xe0" else 3 if first < b"\xf0" else 4
        if len(self.waiting) < size:
            return False
        self.text += self.waiting[:size].decode("utf-8", "replace")
        self.waiting = self.waiting[size:]
        return True

    def run(self) -> None:
        if not self.options.no_brackets:
            os.write(1, b"\x1b[?2004h")
        self.draw()
        self.log_event(event="start", pid=os.getpid())
        while True:
            size = self.rng.randint(1, 64) if self.options.chunks else 65_536
            data = os.read(0, size)
            if not data:
                return
            self.take(data)
            if self.options.chunks:
                select.select([], [], [], self.rng.random() / 5_000)


def main() -> None:
    """Run until the terminal closes."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--log", required=True)
    parser.add_argument("--chunks", type=int, default=0)
    parser.add_argument("--deaf-enters", type=int, default=0)
    parser.add_argument("--slow-paste", type=float, default=0)
    parser.add_argument("--banner", default="agent 1.0")
    for name in ("--dialog", "--hidden-cursor", "--placeholder", "--no-brackets"):
        parser.add_argument(name, action="store_true")
    composer = Composer(parser.parse_args())
    before = termios.tcgetattr(0)
    tty.setraw(0)
    try:
        composer.run()
    finally:
        termios.tcsetattr(0, termios.TCSADRAIN, before)


if __name__ == "__main__":
    sys.exit(main())
