"""A throwaway copy of this machine's root, and systemd units that run in it without systemd.

A unit gets its command line, variables, user and folders, a root that is otherwise read-only, and no capabilities. Its filter for system
calls is not applied. Instead, strace records the calls that the filter would refuse.
"""

import os
import re
import shlex
import signal
import subprocess
import tempfile
from pathlib import Path

from support import PATIENCE_S, WORK, attempt, run

# It has no Rust.
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
FOLDERS = {"StateDirectory": "/var/lib", "LogsDirectory": "/var/log", "RuntimeDirectory": "/run"}


class Root:
    """All changes are in memory, on top of the machine's files."""

    def __init__(self) -> None:
        layers = Path(tempfile.mkdtemp(dir=WORK, prefix="root-"))
        run("mount", "-t", "tmpfs", "tmpfs", layers)
        self.path = layers / "root"
        for name in ("root", "upper", "work"):
            (layers / name).mkdir(0o755)
        run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir=/,upperdir={layers}/upper,workdir={layers}/work", self.path)
        run("mount", "-t", "proc", "proc", self.path / "proc")
        run("mount", "--bind", "/dev", self.path / "dev")
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", self.path / "run")
        # Images for containers tell dpkg to leave out manual pages.
        for path in (self.path / "etc/dpkg/dpkg.cfg.d").iterdir():
            path.unlink()
        # Indexing the machine's own manual pages would be three quarters of an installation's work.
        (self.path / "var/lib/man-db/auto-update").unlink(missing_ok=True)

    def __truediv__(self, path: str) -> Path:
        return self.path / path.lstrip("/")

    def attempt(self, *words: str) -> subprocess.CompletedProcess[str]:
        return attempt("chroot", self.path, *words, env={"PATH": PATH})

    def run(self, *words: str, **variables: str) -> str:
        return run("chroot", self.path, *words, env={"PATH": PATH} | variables)


def system_calls(name: str) -> set[str]:
    """The calls of one of systemd's groups."""
    if not name.startswith("@"):
        return {name}
    lines = [line.strip() for line in run("systemd-analyze", "syscall-filter", name).splitlines()[1:]]
    return set().union(*(system_calls(line) for line in lines if line and not line.startswith("#")))


class Unit:
    def __init__(self, root: Root, name: str) -> None:
        self.root = root
        self.settings = re.findall(r"(?m)^(\w+)=(.*)$", (root / f"usr/lib/systemd/system/{name}.service").read_text())
        self.log = Path(tempfile.mkdtemp(dir=WORK, prefix=f"{name}-"), "log")
        self.trace = self.log.with_name("refused-calls")
        (user,), (group,) = self.values("User"), self.values("Group")
        mounts = []
        for setting, parent in FOLDERS.items():
            for folder in self.values(setting):
                root.run("install", "-d", "-o", user, "-g", group, "-m", *self.values(f"{setting}Mode"), f"{parent}/{folder}")
                mounts.append(["mount", "--bind", *[str(root / f"{parent}/{folder}")] * 2])
        mounts += [["mount", "-t", "tmpfs", "-o", "mode=0", "tmpfs", str(root / path.lstrip("-"))] for path in self.values("InaccessiblePaths")]
        mounts += [["mount", "-t", "tmpfs", "tmpfs", str(root / "tmp")], ["mount", "-o", "remount,bind,ro", str(root.path)]]
        script = "".join(f"{shlex.join(mount)} && " for mount in mounts) + f'umask {self.values("UMask")[0]} && exec "$@"'
        environment = self.environment()
        words = ["unshare", "--mount", "sh", "-c", script, "sh"]
        words += ["strace", "-f", "-qq", "--seccomp-bpf", "--signal=none", f"--trace=!{self.allowed_calls()}", "-o", str(self.trace)]
        words += ["chroot", str(root.path), "setpriv", "--reuid", user, "--regid", group, "--clear-groups", "--no-new-privs"]
        with self.log.open("w") as log:
            self.process = subprocess.Popen([*words, *self.command(environment)], env=environment, stdout=log, stderr=log)

    def values(self, name: str) -> list[str]:
        return [value for setting, value in self.settings if setting == name]

    def environment(self) -> dict[str, str]:
        lines = self.values("Environment")
        for path in self.values("EnvironmentFile"):
            lines += re.findall(r"(?m)^\w+=.*$", (self.root / path.lstrip("-")).read_text())
        return {"PATH": PATH} | dict(line.split("=", 1) for line in lines)

    def command(self, environment: dict[str, str]) -> list[str]:
        """`${NAME}` is one word, and `$NAME` any number of words."""
        words = []
        for word in self.values("ExecStart")[0].split():
            if word.startswith("${"):
                words.append(environment[word[2:-1]])
            else:
                words += environment[word[1:]].split() if word.startswith("$") else [word]
        return words

    def allowed_calls(self) -> str:
        allowed: set[str] = set()
        for line in self.values("SystemCallFilter"):
            calls = set().union(*map(system_calls, line.removeprefix("~").split()))
            allowed = allowed - calls if line.startswith("~") else allowed | calls
        # The program's own start separates its calls from those of `chroot` and `setpriv`. `?` is for calls of other architectures.
        return ",".join(f"?{name}" for name in sorted(allowed - {"execve"}))

    def stop(self) -> None:
        """Stops the program as systemd does. It must end cleanly, and must not have made a call that the filter refuses."""
        assert self.process.poll() is None, self.log.read_text()
        before, _ = self.trace.read_text().split('execve("/usr/bin/psdb"')
        os.kill(int(before.splitlines()[-1].split()[0]), signal.SIGTERM)
        assert self.process.wait(PATIENCE_S) == 0, self.log.read_text()
        after = self.trace.read_text().split('execve("/usr/bin/psdb"')[1]
        assert re.findall(r"(?m)^\d+ +(\w+)\(", after) == []
