"""Members link although the first name server in resolv.conf is silent, and `doctor` names the cause."""

import asyncio
import socket
import struct

SILENT, WORKING = "127.0.0.2", "127.0.0.3"


class NameServer(asyncio.DatagramProtocol):
    """Answers every A query with 127.0.0.1, and other queries with no records (RFC 1035, section 4.1)."""

    def connection_made(self, transport):
        self._transport = transport

    def datagram_received(self, query, sender):
        question = query[12 : query.index(0, 12) + 5]
        is_a = question[-4:-2] == b"\0\1"
        record = struct.pack("!HHHIH4B", 0xC00C, 1, 1, 60, 4, 127, 0, 0, 1) if is_a else b""
        self._transport.sendto(query[:2] + struct.pack("!5H", 0x8180, 1, is_a, 0, 0) + question + record, sender)


async def test_links_come_up_with_a_silent_first_name_server(tmp_path_factory, tools, etc):
    etc("resolv.conf", f"nameserver {SILENT}\nnameserver {WORKING}\n")
    site = tools.Site(tmp_path_factory.mktemp("net"), ["north", "south"])
    ports = {"north": 7500, "south": 7501}
    site.found("dns", addresses={org: (f"{org}.test:{port}",) for org, port in ports.items()})
    for org, port in ports.items():
        settings = f'org = "{org}"\nlisten = "127.0.0.1:{port}"\npassphrase_file = "passphrase"\n'
        (site.folder(org) / "node.toml").write_text(settings)
    server, _ = await asyncio.get_running_loop().create_datagram_endpoint(NameServer, (WORKING, 53))
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind((SILENT, 53))
        try:
            await site.start()
            doctor = await asyncio.to_thread(tools.lepton_json, "--dir", site.folder("north"), "doctor")
            assert silent.recv(512, socket.MSG_DONTWAIT), "the silent name server was asked"
        finally:
            site.stop()
            server.close()

    findings = {finding["area"]: finding for finding in reversed(doctor["findings"])}
    print(findings["dns"]["says"])
    assert findings["dns"]["says"].startswith("DNS is slow: the lookup of south.test took")
    assert findings["ports"]["severity"] == "ok"
    assert all(site.logs()[org].count('"link up"') >= 2 for org in site.orgs), "control and bulk"
    tools.assert_clean(site.logs())
