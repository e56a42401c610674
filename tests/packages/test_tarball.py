"""The tarball, and the checksums of all files."""

from support import WORK, built, run


def test_the_tarball_unpacks_into_a_prefix() -> None:
    prefix = WORK / "prefix"
    prefix.mkdir()
    run("tar", "--extract", "--file", built("*.tar.gz"), "--directory", prefix, "--strip-components", "1")
    assert run("psdb", "--version", env={"PATH": str(prefix / "bin")}).startswith("psdb ")
    assert "PSDB_FIRST_USER" in run("man", "--manpath", prefix / "share/man", "psdb")
    assert [path.name for path in (prefix / "bin").iterdir()] == ["psdb"]
    assert run(prefix / "lib/psdb/bin/mongod", "--version").startswith("db version")
    notices = (prefix / "share/doc/psdb/THIRD-PARTY.md").read_text()
    assert all(name in notices for name in ("- tokio ", "preact", "GeoNames", "Permission is hereby granted"))


def test_every_file_has_its_checksum() -> None:
    folder = WORK / "packages"
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=folder).count(": OK") == len(list(folder.iterdir())) - 1
