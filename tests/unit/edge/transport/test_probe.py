"""Who answers at an address, and whether it proves to be the right one."""

from node.edge.transport.probe import probe_tcp, proves
from node.edge.transport.router import Router

WAIT_S = 10.0


async def test_who_answers_proves_its_own_certificate_and_no_other(parties):
    a = await parties.start("a")
    address = f"127.0.0.1:{a.transport.bound_port}"
    own, other = (parties.secret(org).certificate for org in ("a", "b"))

    assert await probe_tcp(Router(), address, WAIT_S) is None
    assert await proves(Router(), address, [other, own], WAIT_S)
    assert not await proves(Router(), address, [other], WAIT_S)

    await a.transport.close()
    assert await probe_tcp(Router(), address, WAIT_S) is not None
    assert not await proves(Router(), address, [own], WAIT_S)
