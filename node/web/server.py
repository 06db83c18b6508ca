"""The dashboard's application, and the server that runs it on the daemon's event loop."""

import asyncio
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import uvicorn
from starlette.applications import Starlette
from starlette.convertors import IntegerConvertor, register_url_convertor
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from node.api import Member
from node.app.folder.login import Login
from node.app.folder.settings import Folder, read_settings
from node.app.folder.web_users import WebUsers
from node.operator import OperatorBackend
from node.operator.in_process import InProcessClient
from node.web import data, files, history, jobs, members, overview, resources, studies
from node.web.actions import Actions
from node.web.guard import Guard
from node.web.pages import Pages
from node.web.sessions import Sessions
from node.web.sub_path import SubPath
from node.web.uploads import Uploads

STATIC = Path(__file__).with_name("static")
CONNECTIONS_MAX = 256


class _Number(IntegerConvertor):
    """A number in a path that fits into 64 bits."""

    regex = "[0-9]{1,18}"


register_url_convertor("number", _Number())


def application(member: Member, org: str, folder: Path, login: Login, uploads: Uploads) -> Guard:
    """Build the dashboard's ASGI application."""
    # Each kind of access has its own cache of rendered pages.
    pages, reader_pages = Pages(member, org), Pages(member, org)
    full = Starlette(
        # New routes go here, where read-only users cannot reach them.
        routes=[
            Route("/jobs/{job}/models/{training_round:number}", files.model),
            Route("/jobs/{job}/log.txt", files.job_log),
            Route("/queries/{query}/result.{format}", files.query_result),
            Route("/do/{action}", Actions(folder, pages, uploads).submit, methods=["POST"]),
            Route("/uploads/{name}", uploads.upload, methods=["POST"]),
            *_read_only_routes(pages),
        ],
        exception_handlers=pages.exception_handlers,
    )
    read_only = Starlette(
        routes=[*_read_only_routes(reader_pages), Mount("/static", StaticFiles(directory=STATIC))],
        exception_handlers=reader_pages.exception_handlers,
    )
    for app in (full, read_only):
        app.state.member, app.state.folder, app.state.exports = member, folder, asyncio.Lock()
    sessions = Sessions(login, WebUsers(Folder(folder)))
    return Guard(full=full, read_only=read_only, login=login, sessions=sessions, notice=pages.notice)


def _read_only_routes(pages: Pages) -> list[Route]:
    """The routes that read-only users may use too. None may change anything, or return data or model parameters."""
    return [
        Route("/", pages.endpoint(overview.now)),
        Route("/jobs", pages.endpoint(jobs.job_list)),
        Route("/jobs/compare", pages.endpoint(jobs.comparison)),
        Route("/jobs/{job}", pages.endpoint(jobs.job_detail)),
        Route("/jobs/{job}/program", pages.endpoint(jobs.program_source)),
        Route("/jobs/{job}/card.html", files.model_card),
        Route("/studies", pages.endpoint(studies.study_list)),
        Route("/studies/{study}", pages.endpoint(studies.study_detail)),
        Route("/queries/{query}", pages.endpoint(studies.query_detail)),
        Route("/data", pages.endpoint(data.data)),
        Route("/requests/{request}", pages.endpoint(data.request)),
        Route("/agreements/{agreement}", pages.endpoint(data.agreement)),
        Route("/resources", pages.endpoint(resources.resources)),
        Route("/members", pages.endpoint(members.members)),
        Route("/history", pages.endpoint(history.blocks)),
        Route("/history/search", files.search),
        Route("/history/blocks/{height:number}", pages.endpoint(history.block)),
        Route("/history/transactions/{transaction}", pages.endpoint(history.transaction)),
        Route("/history/transactions/{transaction}/proof.json", files.proof),
        Route("/history/audit", pages.endpoint(history.audit)),
        Route("/history/audit/file", files.audit),
    ]


async def serve(
    listener: socket.socket, folder: Folder, login: Login, backend: OperatorBackend, upload_bytes_max: int
) -> None:
    """Serve the dashboard until cancelled."""
    uploads = Uploads(upload_bytes_max)
    try:
        async with Member(folder.root, connect=lambda root: InProcessClient(root, backend)) as member:
            org = read_settings(folder.root).org
            config = uvicorn.Config(
                SubPath(application(member, org, folder.root, login, uploads), login.prefix),
                log_config=None,
                log_level="critical",
                access_log=False,
                lifespan="off",
                server_header=False,
                ws="none",
                proxy_headers=False,
                limit_concurrency=CONNECTIONS_MAX,
                # Open event streams would otherwise block shutdown.
                timeout_graceful_shutdown=0,
            )
            server = _Server(config)
            serving = asyncio.create_task(server.serve([listener]))
            try:
                await asyncio.shield(serving)
            finally:
                server.should_exit = True
                await serving
    finally:
        uploads.close()


class _Server(uvicorn.Server):
    """Leaves signals to the daemon."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield
