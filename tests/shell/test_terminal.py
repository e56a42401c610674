"""On a terminal, Ctrl-C ends the running statement, and the session keeps its variables."""

import os
import pty
import select
import signal
import termios

import pytest

from tests.harness import ENVIRONMENT, TIMEOUT_S

ENDLESS = [
    "for (;;) try { for (;;); } catch {}",
    "sleep(1e9)",
    "(async () => { for (;;) await 0 })()",
    "/(a+)+$/.test('a'.repeat(60) + 'b')",
    "for (;;) new Promise(() => { for (;;); })",
]


def read_until(terminal, *texts):
    """Reads until the texts have appeared in this order, and answers the editor's questions for the position of the cursor."""
    seen = b""
    for text in texts:
        while text not in seen:
            assert select.select([terminal], [], [], TIMEOUT_S)[0], seen
            part = os.read(terminal, 65536)
            os.write(terminal, b"\x1b[1;1R" * part.count(b"\x1b[6n"))
            seen += part
        seen = seen.partition(text)[2]


@pytest.mark.parametrize("name", ["shell", "mongosh"])
def test_ctrl_c(name, tmp_path):
    program = os.environ["PSDB_PROGRAM"]
    child, terminal = pty.fork()
    if child == 0:
        os.execve(program, [program, name, "--nodb"], {**ENVIRONMENT, "PSDB_HISTORY": str(tmp_path / "history")})
    try:
        termios.tcsetwinsize(terminal, (24, 200))
        read_until(terminal, b"test")
        for number, statement in enumerate(ENDLESS, 1):
            os.write(terminal, f"var n = (n ?? 0) + 1; print('round' + n); {statement}\r".encode())
            read_until(terminal, b"round%d" % number)
            os.write(terminal, b"\x03")
            read_until(terminal, b"cancelled", b"test")
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
        os.close(terminal)
