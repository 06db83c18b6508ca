"""A remote user's machine, and the servers in front of a member."""

import asyncio
import datetime
import ipaddress
import os
import ssl
import sys
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from node.app.folder.users import Users


def use_laptop(monkeypatch, folder):
    """Work in an empty folder, with no stored login."""
    folder.mkdir()
    monkeypatch.chdir(folder)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(folder.parent / "config"))
    for name in ("LEPTON_TOKEN", "LEPTON_REMOTE", "LEPTON_DIR", "LEPTON_CA_FILE"):
        monkeypatch.delenv(name, raising=False)
    return folder


def token_of(member, name, *roles, valid_s=3600):
    users = Users(member.folder)
    users.add(name, roles)
    return users.issue(name, "token", valid_s)


async def command(*words, stdin="", fails=False, **environment):
    """Run `lepton` in a process of its own. Returns its output, followed by its notes and errors."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-P", "-m", "node.cli", *map(str, words), env=os.environ | environment, **pipes
    )
    output = b"".join(await process.communicate(stdin.encode())).decode()
    assert (process.returncode, "Traceback" in output) == (int(fails), False), output
    return output


@contextmanager
def web_server(reply, certificate=None):
    """Yields its address and the requests so far. `reply(path, body)` returns a status, headers and a body, or None to
    drop the connection."""
    requests = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            requests.append((self.path, self.headers["Authorization"]))
            if (response := reply(self.path, body)) is None:
                return
            status, headers, content = response
            self.send_response(status)
            for name, value in {**headers, "Content-Length": len(content)}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(content)

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(certificate)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"{'https' if certificate else 'http'}://127.0.0.1:{server.server_port}", requests
        finally:
            server.shutdown()
            thread.join()


def write_certificate(path):
    """A self-signed certificate for 127.0.0.1, with its key."""
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.datetime.now(datetime.UTC)
    name, day = x509.Name.from_rfc4514_string("CN=test"), datetime.timedelta(days=1)
    address = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + day)
    certificate = builder.add_extension(address, critical=False).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    path.write_bytes(certificate.public_bytes(pem) + private)
    return path


def write_chain(folder):
    """Writes `root.pem`, `issuing.pem`, and `server.pem` for 127.0.0.1 and lepton.north.test, with its key and chain.

    Like many private authorities, these state no key usage.
    """
    now, day, pem = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1), serialization.Encoding.PEM
    names = [x509.IPAddress(ipaddress.ip_address("127.0.0.1")), x509.DNSName("lepton.north.test")]
    issuer = signer = None
    for role in ("root", "issuing", "server"):
        key, name = ec.generate_private_key(ec.SECP256R1()), x509.Name.from_rfc4514_string(f"CN={role}")
        builder = x509.CertificateBuilder(issuer or name, name, key.public_key(), 1, now - day, now + day)
        extension = x509.SubjectAlternativeName(names) if role == "server" else x509.BasicConstraints(True, None)
        certificate = builder.add_extension(extension, critical=False).sign(signer or key, hashes.SHA256())
        (folder / f"{role}.pem").write_bytes(certificate.public_bytes(pem))
        issuer, signer = name, key
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (folder / "server.pem").write_bytes(certificate.public_bytes(pem) + (folder / "issuing.pem").read_bytes() + private)
    return folder / "server.pem"
