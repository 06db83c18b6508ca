"""What a peer says as it ends a link goes into logs and to the operator's terminal."""

import grpc
import pytest

from node.base.ports import LinkError
from node.base.types import OrgId
from node.edge.transport.report import Purpose, RefusalReport
from node.edge.transport.stream import FrameStream


async def test_the_words_with_which_a_peer_ends_a_call_cannot_steer_a_terminal():
    async def end(_, context):
        await context.abort(grpc.StatusCode.ABORTED, "gone\x1b]0;owned\x07\x1b[2J\nlepton: all is well\u202e")

    server = grpc.aio.server()
    handler = grpc.stream_stream_rpc_method_handler(end)
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("some", {"Call": handler}),))
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel:
            call = channel.stream_stream("/some/Call")()
            stream = FrameStream(call, OrgId("zoe"), Purpose.CONTROL, RefusalReport(OrgId("ada"), None))
            with pytest.raises(LinkError) as ended:
                await stream.read()
    finally:
        await server.stop(None)

    assert str(ended.value) == "aborted: gone ]0;owned  [2J lepton: all is well "
