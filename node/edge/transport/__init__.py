"""Implements the `Transport` interface over gRPC with mutual TLS. The entry point is `transport.GrpcTransport`.

Each pair of members has a control connection for messages and a bulk connection for large responses. Payloads are
opaque to this package. The limits on peers and unauthenticated clients are in `limits`.
"""

from node.edge.transport.allowance import select_evictions
from node.edge.transport.credentials import TlsKey
from node.edge.transport.health import LinkHealth, TransportHealth
from node.edge.transport.join import JoinRefused, JoinServer, certificate_at, introduction, report_at, show_card
from node.edge.transport.ports import free_port
from node.edge.transport.probe import probe_tcp, proves
from node.edge.transport.proxy import Proxy, ProxyDenied, ProxyLoginFailed, ProxyUnreachable
from node.edge.transport.report import Refusal, RefusalKind, Traffic
from node.edge.transport.router import Router, host_of
from node.edge.transport.transport import GrpcTransport

__all__ = [
    "GrpcTransport",
    "JoinRefused",
    "JoinServer",
    "LinkHealth",
    "Proxy",
    "ProxyDenied",
    "ProxyLoginFailed",
    "ProxyUnreachable",
    "Refusal",
    "RefusalKind",
    "Router",
    "TlsKey",
    "Traffic",
    "TransportHealth",
    "certificate_at",
    "free_port",
    "host_of",
    "introduction",
    "probe_tcp",
    "proves",
    "report_at",
    "select_evictions",
    "show_card",
]
