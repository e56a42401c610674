"""Builds the container image from scratch: the program, the libraries that it needs, and no shell.

The archive is an OCI image layout, and also has the `manifest.json` of `docker save`. Both describe the same single layer.
"""

import gzip
import hashlib
import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from contents import DESCRIPTION, BuildError, File, Release, Tree, output, write_tar

# The chart has the same number.
USER = 10001
MEDIA_TYPE = "application/vnd.oci.image"
# Debian's names, where OCI has others.
ARCHITECTURES = {"ppc64el": "ppc64le"}
NANOSECONDS = 10**9
SETTINGS = {
    "User": f"{USER}:{USER}",
    "Entrypoint": ["/usr/bin/psdb"],
    "Cmd": ["start"],
    # The data is in a folder of the volume, because Kubernetes opens the volume itself to a group.
    "Env": ["PATH=/usr/bin", "PSDB_DATA=/var/lib/psdb/data", "PSDB_LISTEN=0.0.0.0", "PSDB_ADMIN=0.0.0.0"],
    "WorkingDir": "/var/lib/psdb",
    "Volumes": {"/var/lib/psdb": {}},
    "ExposedPorts": {"27017/tcp": {}, "27117/tcp": {}, "27217/tcp": {}},
    "Healthcheck": {
        "Test": ["CMD", "/usr/bin/psdb", "ready"],
        "Interval": 5 * NANOSECONDS,
        "Timeout": 5 * NANOSECONDS,
        "StartPeriod": 60 * NANOSECONDS,
    },
}


@dataclass(frozen=True)
class Image:
    name: str
    settings: Mapping[str, object]
    layer: Tree


def linked(program: Path) -> list[Path]:
    """The loader and the libraries of a program."""
    listed = output("ldd", program)
    if "not found" in listed:
        raise BuildError(f"this machine lacks a library of the program:\n{listed}")
    return [Path(path) for path in re.findall(r"(/\S+) \(0x", listed)]


def package_records(packages: Iterable[str]) -> Tree:
    """The records and licences of Debian packages. Scanners for vulnerabilities read the records."""
    tree = {}
    for package in packages:
        record = output("dpkg-query", "--status", f"{package}:{output('dpkg', '--print-architecture').strip()}")
        tree[f"var/lib/dpkg/status.d/{package}"] = File(record.encode())
        tree[f"usr/share/doc/{package}/copyright"] = File(Path("/usr/share/doc", package, "copyright"))
    return tree


def libraries(program: Path) -> Tree:
    paths = linked(program)
    # Before version 2.34, the C library loads these to resolve host names.
    paths += [found for path in paths if path.name == "libc.so.6" for kind in ("files", "dns")
              if (found := path.with_name(f"libnss_{kind}.so.2")).exists()]
    tree = {str(path.relative_to("/")): File(path, 0o755) for path in paths}
    tree |= package_records(("libc6", "libgcc-s1"))
    for name in ("GPL-3", "LGPL-2.1"):
        tree[f"usr/share/common-licenses/{name}"] = File(Path("/usr/share/common-licenses", name))
    return tree | {"etc/os-release": File(Path("/etc/os-release"))}


def public_authorities() -> Tree:
    """For backups to S3. The builder's own bundle is not used, because it may trust private authorities."""
    paths = sorted(Path("/usr/share/ca-certificates/mozilla").glob("*.crt"))
    if not paths:
        raise BuildError("the public certificate authorities are missing: install ca-certificates")
    return {
        "etc/ssl/certs/ca-certificates.crt": File(b"".join(path.read_bytes().rstrip() + b"\n" for path in paths)),
        "usr/share/doc/ca-certificates/copyright": File(Path("/usr/share/doc/ca-certificates/copyright")),
    }


def common_files(release: Release) -> Tree:
    """What the program needs in any image."""
    tree = {
        "usr/bin/psdb": File(release.program, 0o755),
        "etc/nsswitch.conf": File(b"passwd: files\ngroup: files\nhosts: files dns\n"),
        "tmp": File(None, 0o1777),
    }
    tree |= {f"usr/share/doc/psdb/{path}": file for path, file in release.licences.items()}
    return tree | libraries(release.program) | public_authorities()


def image(release: Release) -> Image:
    tree = {
        "etc/passwd": File(f"root:x:0:0::/:\npsdb:x:{USER}:{USER}::/var/lib/psdb:\n".encode()),
        "etc/group": File(f"root:x:0:\npsdb:x:{USER}:\n".encode()),
        "etc/psdb": File(None, 0o755),
        # A new volume gets the owner of the folder where it is mounted. The compose file uses all three.
        "var/lib/psdb": File(None, 0o700, USER),
        "srv/secret": File(None, 0o700, USER),
        "srv/public": File(None, 0o755, USER),
    }
    return Image("psdb", SETTINGS, common_files(release) | tree)


def digest(contents: bytes) -> str:
    return f"sha256:{hashlib.sha256(contents).hexdigest()}"


def blob_path(contents: bytes) -> str:
    return "blobs/" + digest(contents).replace(":", "/")


def descriptor(kind: str, contents: bytes) -> dict[str, object]:
    return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": digest(contents), "size": len(contents)}


def encode(value: object) -> bytes:
    return json.dumps(value, sort_keys=True).encode()


def write(path: Path, image: Image, release: Release, work: Path) -> None:
    write_tar(work / "layer.tar", image.layer, release.time)
    files = (work / "layer.tar").read_bytes()
    compressed = gzip.compress(files, 6, mtime=0)
    created = datetime.fromtimestamp(release.time, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    labels = {"title": "PSDB", "description": f"A {DESCRIPTION}", "version": release.version}
    config = encode({
        "created": created,
        "os": "linux",
        "architecture": ARCHITECTURES.get(release.architecture, release.architecture),
        "config": dict(image.settings) | {"Labels": {f"org.opencontainers.image.{name}": value for name, value in labels.items()}},
        "rootfs": {"type": "layers", "diff_ids": [digest(files)]},
        "history": [{"created": created, "created_by": "packaging/build"}],
    })
    manifest = encode({
        "schemaVersion": 2,
        "mediaType": f"{MEDIA_TYPE}.manifest.v1+json",
        "config": descriptor("config.v1+json", config),
        "layers": [descriptor("layer.v1.tar+gzip", compressed)],
    })
    tag = f"{image.name}:{release.version}"
    # Engines expand the short name in the same way, so `psdb:VERSION` finds the loaded image.
    names = dict.fromkeys(("io.containerd.image.name", "org.opencontainers.image.ref.name"), f"docker.io/library/{tag}")
    index = {"schemaVersion": 2, "manifests": [descriptor("manifest.v1+json", manifest) | {"annotations": names}]}
    tree = {blob_path(blob): File(blob) for blob in (compressed, config, manifest)}
    tree["oci-layout"] = File(encode({"imageLayoutVersion": "1.0.0"}))
    tree["index.json"] = File(encode(index))
    tree["manifest.json"] = File(encode([{"Config": blob_path(config), "RepoTags": [tag], "Layers": [blob_path(compressed)]}]))
    write_tar(path, tree, release.time)
