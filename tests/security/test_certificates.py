"""Certificates that OpenSSL accepts and PSDB cannot check: each refusal names the cause and the way on."""

import contextlib
import os
import select
import socket
import ssl
import subprocess
import threading

import pytest

from tests.harness import ENVIRONMENT, TIMEOUT_S, Node, Processes

PROGRAM = os.environ["PSDB_PROGRAM"]
# The curve of the authority, that of the server, whether its certificate has extensions, and what a refusal names.
KINDS = [("P-256", "P-256", False, "version 1"), ("P-521", "P-256", True, "P-521"), ("P-256", "P-521", True, "P-521")]


def issue(folder, authority_curve, own_curve, has_extensions):
    def openssl(*words):
        return subprocess.run(["openssl", *words], cwd=folder, check=True, capture_output=True, text=True).stdout

    def key(curve, name):
        return ["-newkey", "ec", "-pkeyopt", f"ec_paramgen_curve:{curve}", "-nodes", "-keyout", f"{name}.key", "-subj", f"/CN={name}"]

    openssl("req", "-x509", *key(authority_curve, "ca"), "-out", "ca.pem")
    signer = ["-CA", "ca.pem", "-CAkey", "ca.key", "-out", "own.pem"]
    if has_extensions:
        openssl("req", "-x509", *key(own_curve, "own"), *signer, "-config", os.devnull, "-addext", "subjectAltName=IP:127.0.0.1")
    elif "-x509v1" in subprocess.run(["openssl", "req", "-help"], capture_output=True, text=True, check=False).stderr:
        openssl("req", "-x509v1", *key(own_curve, "own"), *signer, "-config", os.devnull)
    else:
        openssl("req", *key(own_curve, "own"), "-out", "request")
        openssl("x509", "-req", "-in", "request", *signer)


@contextlib.contextmanager
def proxy(folder, node):
    """The port of a server that ends TLS with OpenSSL."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "own.pem", folder / "own.key")

    def forward(accepted):
        with contextlib.suppress(OSError), context.wrap_socket(accepted, server_side=True) as outer, socket.create_connection(("127.0.0.1", node.port)) as inner:
            while True:
                source = select.select([outer, inner], [], [])[0][0]
                if not (data := source.recv(1 << 20)):
                    return
                (inner if source is outer else outer).sendall(data)

    def serve(listener):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, args=[listener], daemon=True).start()
        yield listener.getsockname()[1]


def psdb(*words):
    return subprocess.run([PROGRAM, *map(str, words)], capture_output=True, text=True, env=ENVIRONMENT, timeout=TIMEOUT_S, check=False)


@pytest.mark.parametrize(("authority_curve", "own_curve", "has_extensions", "cause"), KINDS)
def test_a_refusal_has_the_command_for_a_good_certificate(tmp_path, authority_curve, own_curve, has_extensions, cause):
    issue(tmp_path, authority_curve, own_curve, has_extensions)
    with Processes(tmp_path) as processes, proxy(tmp_path, Node(processes, PROGRAM, "node").start()) as port:
        uri = f"mongodb://127.0.0.1:{port}/?tls=true&serverSelectionTimeoutMS=2000"
        as_client = psdb("count", "shop.items", "--uri", f"{uri}&tlsCAFile={tmp_path / 'ca.pem'}")
        unchecked = psdb("count", "shop.items", "--uri", f"{uri}&tlsAllowInvalidCertificates=true")
    assert (unchecked.returncode, unchecked.stdout.strip()) == (0, "0"), unchecked
    files = ["--tls-cert", tmp_path / "own.pem", "--tls-key", tmp_path / "own.key", "--tls-ca", tmp_path / "ca.pem"]
    as_server = psdb("start", "--data", tmp_path / "data", "--listen", "127.0.0.1:0", *files)
    for refused in (as_client, as_server):
        assert refused.returncode and cause in refused.stderr and "openssl" in refused.stderr, refused
