"""Builds the Debian package. Its scripts are in `debian/`, and its units and configuration in `systemd/`."""

import gzip
import hashlib
import os
from pathlib import Path

from contents import DESCRIPTION, OTHER_NAMES, PACKAGING, File, Release, Tree, output

COPYRIGHT = b"""PSDB is licensed under the Apache License 2.0: see /usr/share/common-licenses/Apache-2.0.
THIRD-PARTY.md has the licences of the libraries and data that the program contains.
"""


def installed_files(release: Release) -> Tree:
    tree = {
        "usr/bin/psdb": File(release.program, 0o755),
        "usr/share/man/man1/psdb.1.gz": File(gzip.compress(release.manual, mtime=0)),
        "usr/share/doc/psdb/copyright": File(COPYRIGHT),
        "usr/share/doc/psdb/THIRD-PARTY.md": release.licences["THIRD-PARTY.md"],
    }
    tree |= {f"usr/{path}": file for path, file in OTHER_NAMES.items()}
    tree |= {f"usr/share/{path}": file for path, file in release.completions.items()}
    tree |= {f"usr/share/doc/psdb/{path}": file for path, file in release.documents.items()}
    tree |= {f"usr/lib/systemd/system/{path.name}": File(path) for path in PACKAGING.glob("systemd/*.service")}
    # They may get passwords, and only systemd reads them.
    return tree | {f"etc/psdb/{path.name}": File(path, 0o600) for path in PACKAGING.glob("systemd/*.env")}


def libraries(program: Path, work: Path) -> str:
    """The packages of the libraries that the program needs, with the oldest versions that have its symbols."""
    # The tool only runs in what looks like a source package.
    (work / "debian").mkdir()
    (work / "debian/control").write_text("Source: psdb\n\nPackage: psdb\nArchitecture: any\n")
    return output("dpkg-shlibdeps", "-O", program, folder=work).strip().removeprefix("shlibs:Depends=")


def maintainer() -> str:
    """Whoever builds the package, from the variables that Debian's tools use."""
    name, address = os.environ.get("DEBFULLNAME"), os.environ.get("DEBEMAIL")
    return f"{name} <{address}>" if name and address else address or name or "unspecified"


def write(folder: Path, release: Release, work: Path) -> None:
    tree = installed_files(release)
    # With a tilde, 1.0.0-rc1 is older than 1.0.0.
    version = release.version.replace("-", "~")
    control = {
        "Package": "psdb",
        "Version": version,
        "Architecture": release.architecture,
        "Maintainer": maintainer(),
        "Installed-Size": sum(len(file.read()) // 1024 + 1 for file in tree.values()),
        "Depends": ", ".join(filter(None, ["adduser", "init-system-helpers (>= 1.52)", libraries(release.program, work)])),
        "Recommends": "ca-certificates",
        "Section": "database",
        "Priority": "optional",
        "Description": f"{DESCRIPTION}\n One program is the server, its shell, and the tools for backups and imports.\n"
        " The package has systemd units for a node and for a continuous backup.",
    }
    settings = [path for path in sorted(tree) if path.startswith("etc/")]
    regular = [path for path in sorted(tree) if path not in settings and not tree[path].link]
    sums = {path: hashlib.md5(tree[path].read(), usedforsecurity=False) for path in regular}
    tree["DEBIAN/control"] = File("".join(f"{name}: {value}\n" for name, value in control.items()).encode())
    tree["DEBIAN/conffiles"] = File("".join(f"/{path}\n" for path in settings).encode())
    tree["DEBIAN/md5sums"] = File("".join(f"{md5.hexdigest()}  {path}\n" for path, md5 in sums.items()).encode())
    tree |= {f"DEBIAN/{path.name}": File(path, 0o755) for path in (PACKAGING / "debian").iterdir()}
    root = work / "root"
    for name, file in tree.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        if file.link:
            (root / name).symlink_to(file.link)
            continue
        (root / name).write_bytes(file.read())
        (root / name).chmod(file.mode)
    # Folders inherit the setgid bit, which dpkg-deb refuses.
    output("chmod", "-R", "g-s", root)
    package = folder / f"psdb_{version}_{release.architecture}.deb"
    output("env", f"SOURCE_DATE_EPOCH={release.time}", "dpkg-deb", "--root-owner-group", "-Zgzip", "-z6", "--build", root, package)
