"""Client and server TLS configuration, built from the certificates on the ledger.

A client pins the certificate of the peer that it calls. A server accepts any member's certificate in the handshake, and
`server` then identifies the caller by comparing certificate bytes.
"""

import ssl
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import grpc
from cryptography import x509

from node.base.types import Digest, OrgId
from node.edge.transport.limits import (
    CERTIFICATES_CACHED_MAX,
    CONNECTION_IDLE_MS,
    CONNECTIONS_MAX,
    FRAME_BYTES_MAX,
    HANDSHAKE_TIMEOUT_MS,
    KEEPALIVE_INTERVAL_MS,
    KEEPALIVE_TIMEOUT_MS,
    STREAMS_PER_CONNECTION_MAX,
)
from node.edge.transport.versions import Versions

Options = list[tuple[str, int | str]]

_COMMON_OPTIONS: Options = [
    ("grpc.max_receive_message_length", FRAME_BYTES_MAX),
    ("grpc.max_send_message_length", FRAME_BYTES_MAX),
    # Both ends send pings, to detect a broken connection while it is idle.
    ("grpc.keepalive_time_ms", KEEPALIVE_INTERVAL_MS),
    ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
    # gRPC sends no keepalive ping while another ping is outstanding, and by default waits a minute for that one.
    ("grpc.http2.ping_timeout_ms", KEEPALIVE_TIMEOUT_MS),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
]

CLIENT_OPTIONS: Options = [
    *_COMMON_OPTIONS,
    # Otherwise channels to the same address share a connection, and votes would wait for bulk data.
    ("grpc.use_local_subchannel_pool", 1),
    # Ignore proxy environment variables. `router` handles the proxy from the settings.
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
]

SERVER_OPTIONS: Options = [
    *_COMMON_OPTIONS,
    ("grpc.so_reuseport", 0),
    ("grpc.max_concurrent_streams", STREAMS_PER_CONNECTION_MAX),
    ("grpc.max_allowed_incoming_connections", CONNECTIONS_MAX),
    ("grpc.server_handshake_timeout_ms", HANDSHAKE_TIMEOUT_MS),
    ("grpc.max_connection_idle_ms", CONNECTION_IDLE_MS),
    ("grpc.max_metadata_size", 8 << 10),
    # Half the peers' ping interval. gRPC treats more frequent pings as abuse.
    ("grpc.http2.min_ping_interval_without_data_ms", KEEPALIVE_INTERVAL_MS // 2),
    ("grpc.http2.max_ping_strikes", 0),
]


@dataclass(frozen=True, slots=True)
class TlsKey:
    """One of this member's TLS keys."""

    key_pem: bytes
    """PKCS 8, P-256."""
    certificate: bytes
    """DER."""


class OwnKeys:
    """This member's TLS keys. They can be replaced while links are up."""

    def __init__(self, keys: Sequence[TlsKey]) -> None:
        """At least one, newest first."""
        self.all = tuple(keys)

    def for_dialling(self, accepted: Sequence[bytes]) -> tuple[TlsKey, ...]:
        """All keys, beginning with those whose certificates are on the ledger (`accepted`, in its order).

        The others may be needed for a peer that was away for long and only knows an earlier certificate.
        """
        named = [key for certificate in accepted for key in self.all if key.certificate == certificate]
        return (*named, *(key for key in self.all if key not in named))


@dataclass(frozen=True, slots=True)
class Identity:
    """The identity that this member presents to its peers."""

    org: OrgId
    chain: Digest
    instance: bytes
    """Random, new at every start."""
    keys: OwnKeys
    versions: Versions
    """The supported versions of the protocol."""


def to_pem(der: bytes) -> bytes:
    """Convert a certificate from DER to PEM."""
    return ssl.DER_cert_to_PEM_cert(der).encode()


def to_der(pem: bytes) -> bytes:
    """Convert a certificate from PEM to DER. Raises `ValueError`."""
    return ssl.PEM_cert_to_DER_cert(pem.decode())


@lru_cache(maxsize=CERTIFICATES_CACHED_MAX)
def certificate_name(der: bytes) -> str:
    """The DNS name in a member's certificate, which is unique. Raises `ValueError` for other certificates."""
    try:
        names = x509.load_der_x509_certificate(der).extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (TypeError, x509.ExtensionNotFound, x509.DuplicateExtension) as error:
        raise ValueError(f"a certificate without a name: {error}") from error
    (name,) = names.value.get_values_for_type(x509.DNSName)
    return str(name)


def channel_credentials(own: TlsKey, peer_certificate: bytes) -> Any:
    """Credentials for a channel that only the peer with this certificate (DER) can accept."""
    return grpc.ssl_channel_credentials(
        root_certificates=to_pem(peer_certificate),
        private_key=own.key_pem,
        certificate_chain=to_pem(own.certificate),
    )


def channel_options(peer_certificate: bytes) -> Options:
    """Channel options that select this certificate (DER) by SNI, since a peer has several during key rotation.

    Raises `ValueError` if it is not a member's certificate.
    """
    return [*CLIENT_OPTIONS, ("grpc.ssl_target_name_override", certificate_name(peer_certificate))]


class ServerTrust:
    """Updates the client certificates that a running server accepts, without a restart."""

    def __init__(self, identity: Identity, on_handshake: Callable[[], None]) -> None:
        """`on_handshake` is called before each TLS handshake, on a thread of gRPC."""
        self._identity = identity
        self._on_handshake = on_handshake
        self._fresh: Any = None

    def credentials(self, certificates: Iterable[bytes]) -> Any:
        """Server credentials that require one of these client certificates (DER)."""
        return grpc.dynamic_ssl_server_credentials(
            self._configuration(certificates), self._fetch, require_client_authentication=True
        )

    def replace(self, certificates: Iterable[bytes]) -> None:
        """Accept these certificates instead, from the next handshake on."""
        self._fresh = self._configuration(certificates)

    def _configuration(self, certificates: Iterable[bytes]) -> Any:
        # gRPC uses the key whose name the caller asks for, else the first.
        own = [(key.key_pem, to_pem(key.certificate)) for key in self._identity.keys.all]
        roots = b"".join(to_pem(certificate) for certificate in certificates)
        # With no roots, gRPC would fall back to the system trust store. Trusting our own certificate is harmless.
        return grpc.ssl_server_certificate_configuration(
            own, root_certificates=roots or to_pem(self._identity.keys.all[0].certificate)
        )

    def _fetch(self) -> Any:
        """Called by gRPC on its thread before each handshake. Returns a new configuration once, else None."""
        self._on_handshake()
        fresh, self._fresh = self._fresh, None
        return fresh
