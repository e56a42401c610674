"""An identity provider on loopback. It publishes keys, and signs whatever a test wants."""

import base64
import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils
from pymongo.auth_oidc import OIDCCallback, OIDCCallbackResult

from tests.harness import HOST


def encoded(value):
    return base64.urlsafe_b64encode(value if isinstance(value, bytes) else json.dumps(value).encode()).rstrip(b"=").decode()


def new_key(algorithm):
    if algorithm == "EdDSA":
        return ed25519.Ed25519PrivateKey.generate()
    curve = {"ES256": ec.SECP256R1(), "ES384": ec.SECP384R1()}.get(algorithm)
    return ec.generate_private_key(curve) if curve else rsa.generate_private_key(65537, 2048)


def public_fields(key):
    if isinstance(key, ed25519.Ed25519PrivateKey):
        return {"kty": "OKP", "crv": "Ed25519", "x": encoded(key.public_key().public_bytes_raw())}
    numbers, size = key.public_key().public_numbers(), key.key_size // 8
    if isinstance(key, rsa.RSAPrivateKey):
        return {"kty": "RSA", "n": encoded(numbers.n.to_bytes(size)), "e": encoded(numbers.e.to_bytes(3))}
    return {"kty": "EC", "crv": f"P-{key.key_size}", "x": encoded(numbers.x.to_bytes(size)), "y": encoded(numbers.y.to_bytes(size))}


def signature(key, algorithm, message):
    if algorithm == "none":
        return b""
    if algorithm == "EdDSA":
        return key.sign(message)
    digest = getattr(hashes, f"SHA{algorithm[2:]}")()
    if algorithm.startswith("ES"):
        return b"".join(part.to_bytes(key.key_size // 8) for part in utils.decode_dss_signature(key.sign(message, ec.ECDSA(digest))))
    scheme = padding.PSS(padding.MGF1(digest), digest.digest_size) if algorithm.startswith("PS") else padding.PKCS1v15()
    return key.sign(message, scheme, digest)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        provider = self.server
        if self.path == "/.well-known/openid-configuration":
            answer = {"issuer": provider.issuer, "jwks_uri": f"{provider.issuer}/keys"}
        elif self.path == "/keys":
            answer = {"keys": [{"kid": name, **public_fields(key)} for name, key in provider.keys.items()]}
        else:
            answer = provider.token(exp=float(self.path.removeprefix("/token/")))
        body = json.dumps(answer).encode()
        self.send_response(503 if provider.is_down else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        """Requests are not logged."""


class Provider(ThreadingHTTPServer):
    def __init__(self, certificate=None):
        super().__init__((HOST, 0), Handler)
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.issuer, self.is_down = f"{'https' if certificate else 'http'}://{HOST}:{self.server_port}", False
        self.keys = {algorithm: new_key(algorithm) for algorithm in ("RS256", "ES256", "ES384", "EdDSA")}
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def parameter(self, **more):
        """The audience `psdb` has roles in its tokens, and `jobs` needs users in the catalog."""
        people = {"audience": "psdb", "authorizationClaim": "groups", "clientId": "shell", "requestScopes": ["groups"]}
        jobs = {"audience": "jobs", "useAuthorizationClaim": False, "supportsHumanFlows": False}
        return json.dumps([{"issuer": self.issuer, "authNamePrefix": "corp", **fields, **more} for fields in (people, jobs)])

    def token(self, alg="RS256", kid="RS256", key=None, **claims):
        claims = {"iss": self.issuer, "aud": "psdb", "sub": "ada", "groups": ["clerks"], "exp": time.time() + 3600, **claims}
        message = f"{encoded({'alg': alg, 'kid': kid})}.{encoded(claims)}"
        return f"{message}.{encoded(signature(key or self.keys[kid], alg, message.encode()))}"


class Tokens(OIDCCallback):
    """Gives pymongo a new token whenever it asks."""

    def __init__(self, make):
        self.make, self.requests = make, []

    def fetch(self, context):
        self.requests.append(context)
        return OIDCCallbackResult(access_token=self.make())

    def connect(self, node, flow="OIDC_CALLBACK", **options):
        return node.connect(authMechanism="MONGODB-OIDC", authMechanismProperties={flow: self}, **options)
