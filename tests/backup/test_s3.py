"""What S3 and its relatives answer, and where their settings come from."""

import itertools
import json
import ssl
import subprocess

import pytest
from bucket import LOST_REPLY, Bucket, error
from processes import Backup, stop, until

KEY = {"AWS_ACCESS_KEY_ID": "first", "AWS_SECRET_ACCESS_KEY": "secret"}


@pytest.fixture
def bucket():
    with Bucket() as started:
        yield started


def backup_in(processes, bucket, environment=KEY, options=()):
    return Backup(processes, "s3://backups/shop", options, {"AWS_ENDPOINT_URL_S3": bucket.url, "AWS_ENDPOINT_URL": bucket.url + "/no"} | environment)


def test_passing_failures_are_waited_out(processes, source, bucket):
    failures = [error(409, "ConditionalRequestConflict"), error(503, "SlowDown"), LOST_REPLY, error(400, "RequestTimeout"), error(500, "InternalError")]
    answers = {method: itertools.cycle([answer for failure in failures for answer in (failure, None)]) for method in ("GET", "PUT", "DELETE")}
    bucket.override = lambda request: next(answers[request.command])
    backup = backup_in(processes, bucket)
    for _ in range(2):
        source.client.shop.orders.insert_one({})
        assert backup.ok("create", source)["damage"] == []
    assert backup.ok("verify")["documents"] == 2


def test_servers_that_differ_and_failures_that_last(processes, source, bucket):
    backup, elsewhere = backup_in(processes, bucket), error(400, "AuthorizationHeaderMalformed", "<Region>eu-west-1</Region>")
    for override in (
        lambda request: request.command == "PUT" and not request.has_checksum and error(400, "InvalidRequest"),
        lambda request: request.has_checksum and error(501, "NotImplemented"),
        lambda request: "/eu-west-1/" not in request.headers["Authorization"] and elsewhere,
    ):
        bucket.override = override
        done = backup.run("create", source)
        assert (done.returncode, done.stderr) == (0, "")
    bucket.override = lambda request: (request.headers["If-None-Match"] or request.has_checksum) and error(501, "NotImplemented")
    backup.fails(0, "ignores or refuses If-None-Match", "create", source)
    bucket.override, bucket.obeys_conditions = lambda _request: None, False
    backup.fails(0, "ignores or refuses If-None-Match", "create", source)
    for status, code in ((403, "InvalidAccessKeyId"), (404, "NoSuchBucket")):
        bucket.override = lambda _request, status=status, code=code: error(status, code)
        backup.fails(1, code, "create", source, "--follow")
    bucket.override = lambda request: "/bases/" in request.path and error(403, "InvalidObjectState")
    backup.fails(4, "moved to an archive", "verify")
    bucket.override = lambda request: request.command == "PUT" and "/bases/" in request.path and (200, b"")
    backup.fails(4, "is missing", "create", source)


def test_a_key_in_a_file_is_replaced_while_a_backup_follows(processes, source, bucket):
    file, refused = processes.directory / "credentials", []
    file.write_text("[default]\naws_access_key_id = first\naws_secret_access_key = secret\n")
    backup = backup_in(processes, bucket, {"AWS_SHARED_CREDENTIALS_FILE": str(file)})
    follower = backup.follow(source)
    bucket.override = lambda request: "=first/" in request.headers["Authorization"] and (refused.append(1) or error(400, "ExpiredToken"))
    until(lambda: refused, "a request with the old key")
    file.write_text(file.read_text().replace("first", "second"))
    backup.await_now()
    assert stop(follower) == 0


def test_the_role_of_a_container_is_asked_again_when_its_key_expires(processes, source, bucket):
    token, issued, used = processes.directory / "token", itertools.count(), set()
    token.write_text("a token")

    def serve(request):
        if request.path != "/role":
            return used.add(request.headers["x-amz-security-token"])
        return 200, json.dumps({"AccessKeyId": "a", "SecretAccessKey": "b", "Token": str(next(issued)), "Expiration": "2000-01-01T00:00:00Z"}).encode()

    bucket.override = serve
    environment = {"AWS_CONTAINER_CREDENTIALS_FULL_URI": bucket.url + "/role", "AWS_EC2_METADATA_SERVICE_ENDPOINT": bucket.url}
    backup = backup_in(processes, bucket, environment, ["--s3-metadata-service"])
    backup.fails(2, "needs AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "create", source)
    backup.environment["AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"] = str(token)
    backup.ok("create", source)
    assert len(used) > 1


def test_a_profile_has_the_region_and_the_authority(processes, source):
    certificate, key, config = (processes.directory / name for name in ("certificate", "key", "config"))
    words = "openssl req -x509 -nodes -newkey ed25519 -subj /CN=s3 -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    subprocess.run([*words.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    with Bucket(context) as bucket:
        bucket.override = lambda request: "/eu-north-1/" not in request.headers["Authorization"] and error(403, "AccessDenied")
        backup = backup_in(processes, bucket, KEY | {"AWS_CONFIG_FILE": str(config), "AWS_PROFILE": "shop", "AWS_REGION": ""})
        backup.fails(1, "certificate", "create", source)
        config.write_text(f"[default]\nregion = us-west-2\n[profile shop]\nregion = eu-north-1\nca_bundle = {certificate}\n")
        backup.ok("create", source)
