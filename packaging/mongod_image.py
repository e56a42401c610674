"""The second image, for Compose files and Testcontainers that were written for an image of MongoDB.

Their health checks and scripts need a shell and a few tools. These are the builder's, from packages that the build needs anyway.
"""

import subprocess
from pathlib import Path

import oci
from contents import PACKAGING, BuildError, File, Release, Tree

# The number that existing volumes, key files and security contexts have.
USER = 999
TOOLS = (
    "base64", "basename", "bash", "cat", "chmod", "chown", "cp", "cut", "dash", "date", "dirname", "echo", "env", "false", "find", "grep",
    "head", "hostname", "id", "ln", "ls", "mkdir", "mktemp", "mv", "openssl", "printenv", "printf", "readlink", "realpath", "rm", "sed",
    "seq", "setpriv", "sleep", "sort", "stat", "tail", "tee", "test", "timeout", "touch", "tr", "true", "uniq", "wc", "which", "xargs",
)
SETTINGS = {
    "User": "0:0",
    "Entrypoint": ["docker-entrypoint.sh"],
    "Cmd": ["mongod"],
    "Env": ["PATH=/usr/local/bin:/usr/bin", "HOME=/tmp", "PSDB_LISTEN=0.0.0.0", "PSDB_ADMIN=127.0.0.1"],
    "WorkingDir": "/",
    "Volumes": {"/data/db": {}},
    "ExposedPorts": {"27017/tcp": {}},
    "Healthcheck": oci.SETTINGS["Healthcheck"],
}


def packages_of(paths: list[Path]) -> set[str]:
    """dpkg knows a file under /usr or without it, so one of the two names is not found."""
    real = {str(path.resolve()).removeprefix("/usr") for path in paths}
    words = ["dpkg-query", "--search", *real, *(f"/usr{path}" for path in real)]
    lines = subprocess.run(words, capture_output=True, text=True, check=False).stdout.splitlines()
    owners = {line.rpartition(" ")[2].removeprefix("/usr"): line.partition(":")[0] for line in lines if "diversion " not in line}
    if unknown := real - owners.keys():
        raise BuildError(f"no package has {', '.join(sorted(unknown))}")
    return set(owners.values())


def tools() -> Tree:
    programs = [Path("/bin", name) if Path("/bin", name).exists() else Path("/usr/bin", name) for name in TOOLS]
    libraries = [path for program in programs if program.read_bytes().startswith(b"\x7fELF") for path in oci.linked(program)]
    tree = {f"usr/bin/{path.name}": File(path, 0o755) for path in programs}
    tree |= {str(path.relative_to("/")): File(path, 0o755) for path in libraries}
    tree |= {str(path.relative_to("/")): File(path) for path in Path("/usr/share/common-licenses").iterdir()}
    tree |= {"bin": File.link_to("usr/bin"), "usr/bin/sh": File.link_to("dash")}
    return tree | oci.package_records(packages_of(programs + libraries))


def image(release: Release) -> oci.Image:
    tree = {
        "usr/local/bin/docker-entrypoint.sh": File(PACKAGING / "mongod-entrypoint", 0o755),
        "etc/passwd": File(f"root:x:0:0::/:\nmongodb:x:{USER}:{USER}::/data/db:\n".encode()),
        "etc/group": File(f"root:x:0:\nmongodb:x:{USER}:\n".encode()),
        # Health checks ask localhost. An engine mounts its own file, and a plain runtime does not.
        "etc/hosts": File(b"127.0.0.1 localhost\n::1 localhost\n"),
        "docker-entrypoint-initdb.d": File(None, 0o755),
    }
    # The last two are in the mongod.conf of MongoDB's packages.
    tree |= dict.fromkeys(("data/db", "data/configdb", "var/lib/mongodb", "var/log/mongodb"), File(None, 0o700, USER))
    tree |= {f"usr/bin/{name}": File.link_to("psdb") for name in ("mongod", "mongosh", "mongo")}
    return oci.Image("psdb-mongod", SETTINGS, oci.common_files(release) | tools() | tree)
