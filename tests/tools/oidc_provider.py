"""An OpenID Connect provider on loopback that a test can make misbehave. It shares no code with Authlib."""

import hashlib
import hmac
import json
import secrets
import ssl
import threading
import time
from base64 import b64encode, urlsafe_b64encode
from contextlib import contextmanager
from functools import cache
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlencode, urlsplit

from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.hashes import SHA256

CLIENT_ID, SECRET = "lepton", "client-secret"


@cache
def key(name):
    return rsa.generate_private_key(65537, 2048)


def base64url(content):
    return urlsafe_b64encode(content).rstrip(b"=").decode()


class Provider(ThreadingHTTPServer):
    """Signs in anyone at once, and accepts a code any number of times."""

    def __init__(self, certificate=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.issuer = f"{'https' if certificate else 'http'}://127.0.0.1:{self.server_port}"
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            self.socket = context.wrap_socket(self.socket, server_side=True)
        self.requests = {}
        self.reset()

    def reset(self):
        """Behave. In `claims` and `metadata`, None removes an entry."""
        self.claims, self.metadata, self.userinfo, self.responses = {}, {}, {"sub": "u1"}, {}
        self.signer, self.algorithm = "published", "RS256"
        self.statuses = {}

    def authorize(self, url):
        """The URL to which the provider sends back a browser that opens `url`."""
        request, code = dict(parse_qsl(urlsplit(url).query)), secrets.token_hex()
        assert url.startswith(f"{self.issuer}/authorize?")
        assert (request["response_type"], request["code_challenge_method"]) == ("code", "S256")
        self.requests[code] = request
        return f"{request['redirect_uri']}?{urlencode({'code': code, 'state': request['state']})}"

    def respond(self, path, form, authorization):
        if path == "/token":
            return self._token(form, authorization)
        if path == "/keys":
            modulus = base64url(key("published").public_key().public_numbers().n.to_bytes(256))
            return {"keys": [{"kty": "RSA", "kid": "1", "n": modulus, "e": "AQAB"}]}
        if path == "/userinfo":
            return self.userinfo if authorization == "Bearer access" else {}
        paths = {"authorization": "authorize", "token": "token", "userinfo": "userinfo", "end_session": "logout"}
        metadata = {f"{name}_endpoint": f"{self.issuer}/{path}" for name, path in paths.items()}
        metadata |= {"issuer": self.issuer, "jwks_uri": f"{self.issuer}/keys"}
        metadata["id_token_signing_alg_values_supported"] = ["RS256", "HS256", "none"]
        return _merged(metadata, self.metadata)

    def _token(self, form, authorization):
        basic = f"Basic {b64encode(f'{CLIENT_ID}:{SECRET}'.encode()).decode()}"
        is_post = self.metadata.get("token_endpoint_auth_methods_supported") == ["client_secret_post"]
        if not (form.get("client_secret") == SECRET if is_post else authorization == basic):
            return {"error": "invalid_client"}
        request = self.requests.get(form.get("code"), {})
        challenge = base64url(hashlib.sha256(form["code_verifier"].encode()).digest())
        if (request.get("code_challenge"), request.get("redirect_uri")) != (challenge, form["redirect_uri"]):
            return {"error": "invalid_grant"}
        claims = {"iss": self.issuer, "aud": CLIENT_ID, "sub": "u1", "nonce": request["nonce"], "groups": ["board"]}
        claims |= {"iat": int(time.time()), "exp": int(time.time()) + 300}
        parts = ({"alg": self.algorithm, "kid": "1"}, _merged(claims, self.claims))
        signed = ".".join(base64url(json.dumps(part).encode()) for part in parts)
        signature = {
            "RS256": key(self.signer).sign(signed.encode(), padding.PKCS1v15(), SHA256()),
            "HS256": hmac.digest(SECRET.encode(), signed.encode(), "sha256"),
            "none": b"",
        }[self.algorithm]
        return {"access_token": "access", "token_type": "Bearer", "id_token": f"{signed}.{base64url(signature)}"}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()))
        body = self.server.responses.get(self.path)
        body = body or json.dumps(self.server.respond(self.path, form, self.headers.get("Authorization")))
        self.send_response(self.server.statuses.get(self.path, 200))
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(body.encode())

    def do_POST(self):
        self.do_GET()

    def log_message(self, *_):
        pass


def _merged(defaults, changes):
    return {name: value for name, value in (defaults | changes).items() if value is not None}


@contextmanager
def running_provider(certificate=None):
    with Provider(certificate) as provider:
        thread = threading.Thread(target=provider.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield provider
        finally:
            provider.shutdown()
            thread.join()
