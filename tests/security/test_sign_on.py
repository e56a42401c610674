"""MONGODB-OIDC with pymongo, the Node.js driver and the command line."""

import contextlib
import datetime
import ipaddress
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import bson
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from provider import Provider, Tokens, new_key
from pymongo import WriteConcern
from pymongo.errors import AutoReconnect
from support import FIRST_USER, PASSWORD, PROGRAM, psdb, refusal, warnings

from tests.harness import HOST, TIMEOUT_S, Mongod, until

LIFETIME_S = 3


def sign_in(client, token):
    """Without the driver's help, which would hide error 391."""
    return client["$external"].command("saslStart", mechanism="MONGODB-OIDC", payload=bson.encode({"jwt": token}))["done"]


def expire():
    time.sleep(LIFETIME_S + 0.05)


def test_claims_are_roles_on_each_node_and_the_user_has_no_record(cluster, provider, root, audit):
    token = provider.token(groups=["clerks", "root"])
    for node in cluster:
        with Tokens(lambda: token).connect(node) as client:
            assert client.shop.items.count_documents({}) == 6
            assert refusal(client.hr.pay.find_one).code == 13
    assert root["$external"].command("usersInfo", "corp/ada")["users"] == []
    signed_in = {"user": "corp/ada@$external", "mechanism": "MONGODB-OIDC", "claims": {"iss": provider.issuer, "sub": "ada"}}
    assert ("authenticate", signed_in) in audit.take(with_sign_ins=True)
    assert token.split(".")[2] not in audit.path.read_text() + cluster[0].log.read_text()


def test_a_person_is_told_the_provider(cluster, provider):
    tokens = Tokens(provider.token)
    with tokens.connect(cluster[0], "OIDC_HUMAN_CALLBACK", username="ada@example.com") as client:
        assert client.shop.items.find_one()
    (told,) = (request.idp_info for request in tokens.requests)
    assert (told.issuer, told.clientId, told.requestScopes) == (provider.issuer, "shell", ["groups"])


def test_a_token_can_be_part_of_the_handshake(cluster, provider):
    start = {"saslStart": 1, "mechanism": "MONGODB-OIDC", "db": "$external", "payload": bson.encode({"jwt": provider.token()})}
    with cluster[0].connect() as client:
        assert client.admin.command("hello", speculativeAuthenticate=start)["speculativeAuthenticate"]["done"]
        assert client.shop.items.find_one()


def test_without_the_claim_a_record_has_the_roles(cluster, provider, root):
    token = provider.token(aud="jobs", sub="report")
    with cluster[0].connect() as client:
        assert refusal(sign_in, client, token).code == 18
        root["$external"].command("createUser", "corp/report", roles=[{"role": "read", "db": "shop"}])
        assert sign_in(client, token) and client.shop.items.find_one()
        assert refusal(client.shop.items.insert_one, {}).code == 13
        root["$external"].command("dropUser", "corp/report")
        assert refusal(client.shop.items.find_one).code == 13


def test_each_algorithm_works_and_a_connection_keeps_its_user(cluster, provider):
    with cluster[0].connect() as client:
        for algorithm in ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"):
            assert sign_in(client, provider.token(algorithm, algorithm if algorithm in provider.keys else "RS256"))
        assert "corp/ada" in str(refusal(sign_in, client, provider.token(sub="eve")))
        assert sign_in(client, provider.token(groups=[]))
        assert refusal(client.shop.items.find_one).code == 13


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"aud": "other"}, "another audience"),
        ({"iss": "other"}, "issuer is not configured"),
        ({"key": new_key("RS256")}, "no known key"),
        ({"alg": "none"}, "algorithm"),
        ({"exp": time.time() - 1}, "expired"),
        ({"nbf": time.time() + 3000}, "not valid yet"),
    ],
)
def test_a_wrong_token_is_refused(cluster, provider, audit, change, reason):
    with Tokens(lambda: provider.token(**change)).connect(cluster[0]) as client:
        assert refusal(client.shop.items.find_one).code == 18
    assert any(reason in detail.get("error", "") for _, detail in audit.take(with_sign_ins=True))


def in_transaction(client, step):
    """The token expires before this step: the first statement, the second one, or the commit."""
    mark = bson.ObjectId()
    client.shop.items.find_one()
    with client.start_session() as session:
        session.start_transaction()
        steps = [lambda: client.shop.orders.insert_one({"mark": mark}, session=session)] * 2 + [session.commit_transaction]
        for run in [*steps[:step], expire, *steps[step:]]:
            run()
    assert client.shop.orders.count_documents({"mark": mark}) == 2


def in_cursor(client):
    cursor = client.shop.items.find(batch_size=2)
    next(cursor)
    expire()
    assert len(list(cursor)) == 5


def test_work_goes_on_after_an_expiry(cluster, provider, root, tmp_path):
    """The cases run together, because each waits for the end of a token."""
    node = cluster[1]
    root.shop.orders.insert_one({})

    def short_token():
        return provider.token(exp=time.time() + LIFETIME_S)

    def with_pymongo(flow, work, *arguments):
        tokens = Tokens(short_token)
        with tokens.connect(node, flow) as client:
            work(client, *arguments)
        assert len(tokens.requests) > 1

    def without_replies(client):
        def arrives():
            with contextlib.suppress(AutoReconnect):
                client.shop.orders.with_options(write_concern=WriteConcern(w=0)).insert_one({"_id": "unacknowledged"})
            return root.shop.orders.find_one("unacknowledged")

        client.shop.items.find_one()
        expire()
        until(arrives, "a write without a reply")

    def without_renewal():
        with node.connect() as client, client.start_session() as session:
            sign_in(client, short_token())
            client.shop.command("logout")
            expire()
            session.start_transaction()
            assert refusal(client.shop.orders.insert_one, {"n": 1}, session=session).code == 391
            sign_in(client, provider.token())
            # Another statement must not start the transaction, which would lack the first one.
            assert refusal(client.shop.orders.insert_one, {"n": 2}, session=session).code == 251

    def with_the_shell():
        def renew():
            (tmp_path / "next").write_text(short_token() + "\n")
            return (tmp_path / "next").replace(tmp_path / "token")

        script = f"const items = db.items.find().batchSize(2); items.next(); sleep({LIFETIME_S * 1000}); print(items.toArray().length)"
        words = [PROGRAM, "mongosh", f"{node.address}/shop", "--quiet", "--oidc-token-file", renew(), "--eval", script]
        shell = cluster.processes.start("shell", words)
        until(lambda: renew() and shell.poll() is not None, "the end of the shell")
        assert cluster.processes.log("shell").splitlines()[-1] == "5"

    def with_node():
        words = ["node", "tests/drivers/node/sign-on.js", node.address, provider.issuer, str(LIFETIME_S)]
        subprocess.run(words, check=True, timeout=TIMEOUT_S)

    works = [(in_transaction, 0), (in_transaction, 1), (in_transaction, 2), (in_cursor,)]
    cases = [(with_pymongo, flow, *work) for flow in ("OIDC_CALLBACK", "OIDC_HUMAN_CALLBACK") for work in works]
    cases += [(with_pymongo, "OIDC_CALLBACK", without_replies), (without_renewal,), (with_the_shell,), (with_node,)]
    with ThreadPoolExecutor(len(cases)) as pool:
        for running in [pool.submit(*case) for case in cases]:
            running.result()


def test_the_command_line_takes_a_token_from_its_environment(cluster, provider):
    words = ("count", "shop.items", "--uri", f"{cluster.uri}?authMechanism=MONGODB-OIDC")
    assert psdb(*words, PSDB_OIDC_TOKEN=provider.token()).stdout == "6\n"
    assert "it has expired" in psdb(*words, PSDB_OIDC_TOKEN=provider.token(exp=1)).stderr
    assert "PSDB_OIDC_TOKEN" in psdb(*words).stderr


def test_keys_rotate_and_outlast_an_outage_with_a_restart(own):
    with Provider() as provider:
        node = own.add(["--oidc-identity-providers", provider.parameter(JWKSPollSecs=1)], FIRST_USER)
        with node.connect() as old, node.connect() as new, node.connect(username="root", password=PASSWORD) as root:
            assert sign_in(old, provider.token())
            provider.keys = {"next": new_key("RS256")}
            assert sign_in(new, provider.token(kid="next"))
            assert refusal(old.list_database_names).code == 391
            provider.is_down = True
            until(lambda: "uses the last ones" in warnings(root), "a warning")
            assert new.list_database_names() == []
        node.kill()
        with node.start().connect() as client:
            assert sign_in(client, provider.token(kid="next"))


def test_a_cluster_with_only_roles_is_closed_to_strangers(own, provider):
    node = own.add(["--auth", "--oidc-identity-providers", provider.parameter()])
    with node.connect() as client:
        client.admin.command("createRole", "corp/clerks", privileges=[], roles=["root"])
        assert refusal(client.admin.command, "createUser", "eve", pwd=PASSWORD, roles=["root"]).code == 13
        assert sign_in(client, provider.token()) and client.t.c.insert_one({})
    with pytest.raises(RuntimeError, match="only invited nodes"):
        own.add()


def test_the_certificate_of_a_provider_is_checked(own, tmp_path):
    key, name, now = new_key("ES256"), x509.Name.from_rfc4514_string("CN=provider"), datetime.datetime.now(datetime.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - datetime.timedelta(1), now + datetime.timedelta(1))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(HOST))]), critical=False)
    pem, file = serialization.Encoding.PEM, tmp_path / "provider.pem"
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    file.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(pem) + private)
    with Provider(file) as provider:
        options = ["--oidc-identity-providers", provider.parameter()]
        with own.add(options).connect() as client:
            assert "certificate" in until(lambda: warnings(client), "a warning")
        with own.add(options, {"SSL_CERT_FILE": str(file)}).connect() as client:
            assert sign_in(client, provider.token())


def test_mongod_takes_the_parameter(own, provider, tmp_path):
    (tmp_path / "mongod").symlink_to(PROGRAM)
    options = ["--auth", "--setParameter", f"oidcIdentityProviders={provider.parameter()}", "--setParameter"]
    done = psdb("mongod", "--dbpath", tmp_path, "--port", "0", *options, "authenticationMechanisms=SCRAM-SHA-256")
    assert "so add MONGODB-OIDC" in done.stderr
    for name, others in {"all": ["SCRAM-SHA-1", "SCRAM-SHA-256"], "tokens": []}.items():
        listed = "authenticationMechanisms=" + ",".join([*others, "MONGODB-OIDC"])
        with Mongod(own.processes, str(tmp_path / "mongod"), name, [*options, listed]).start().connect() as client:
            assert client.admin.command("hello", saslSupportedMechs="admin.ada")["saslSupportedMechs"] == others
            assert sign_in(client, provider.token())
