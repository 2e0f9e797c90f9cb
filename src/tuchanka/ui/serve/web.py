"""The page's addresses. All are below its token, and none changes anything."""

import json
import time
from collections.abc import AsyncIterator
from pathlib import Path

from starlette.applications import Starlette
from starlette.datastructures import Headers, MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import (
    FileResponse,
    HTMLResponse,
    PlainTextResponse,
    RedirectResponse,
    Response,
    StreamingResponse,
)
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from tuchanka.ui.report.runs import EVIDENCE
from tuchanka.ui.serve.access import Place, refusal
from tuchanka.ui.serve.comparisons import Comparisons
from tuchanka.ui.serve.page import VIEWS, Page, format_clock
from tuchanka.ui.serve.runs import REPORT

POLICY = "Content-Security-Policy"
HEADERS = {
    POLICY: "default-src 'self'; img-src data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-store",
    "X-Accel-Buffering": "no",  # nginx would hold events back
}
# A run's folder may have come from anywhere.
OF_FILES = {POLICY: "sandbox; default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'self'"}
MOVED = "There is no such run: its directory may have been moved or removed. 'serve --runs DIR' adds a moved run."


def application(page: Page, comparisons: Comparisons, place: Place, token: str) -> ASGIApp:
    """Return the page's ASGI app, served below ``/token``; a request with a wrong token, host or origin gets 403."""
    answers = _Answers(page, comparisons)
    routes = [
        Route("/", answers.view),
        Route("/compare", answers.compare),
        Route("/events/{view}", answers.events),
        Route("/run/{key}/{file:path}", answers.file),
        Mount("/static", StaticFiles(packages=[("tuchanka.ui.serve", "static"), ("tuchanka.ui.report", "static")])),
        Route("/{view}", answers.view),
    ]
    inner = Starlette(routes=[Route(f"/{token}", RedirectResponse(f"{token}/")), Mount(f"/{token}", routes=routes)])

    async def guard(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in HEADERS.items():
                    headers.setdefault(name, value)
            await send(message)

        asked = Headers(scope=scope)
        why = refusal(place, token, path=scope["path"], host=asked.get("host", ""), origin=asked.get("origin"))
        await (PlainTextResponse(why, 403) if why else inner)(scope, receive, send_with_headers)

    return guard


class _Answers:
    def __init__(self, page: Page, comparisons: Comparisons) -> None:
        self._page, self._comparisons = page, comparisons

    def _view_of(self, request: Request) -> str:
        view: str = request.path_params.get("view", self._page.views[0])
        if view not in self._page.views:
            raise HTTPException(404)
        return view

    def _folder_of(self, key: str) -> Path:
        if key not in self._page.runs.listings:
            raise HTTPException(404, MOVED)
        return self._page.runs.listings[key].entry.folder

    async def view(self, request: Request) -> Response:
        view = self._view_of(request)
        if view == "runs":
            await self._page.runs.search()
        return HTMLResponse(self._page.render("page", view=view, message=""))

    async def events(self, request: Request) -> Response:
        """Stream the updated HTML parts of the requested view as server-sent events."""
        names = VIEWS[self._view_of(request)]

        async def stream() -> AsyncIterator[str]:
            async for parts in self._page.board.follow(names):
                yield f"data: {json.dumps(parts | {'heard': format_clock(time.time())})}\n\n"

        return StreamingResponse(stream(), media_type="text/event-stream")

    async def file(self, request: Request) -> Response:
        """Serve a run's HTML report or one of its evidence files; any other path gets 404."""
        folder, name = self._folder_of(request.path_params["key"]).resolve(), request.path_params["file"]
        try:
            file = (folder / name).resolve()
            if not (file == folder / REPORT or file.is_relative_to(folder / EVIDENCE)) or not file.is_file():
                raise HTTPException(404, "The run has no such file." if folder.exists() else MOVED)
            file.open("rb").close()
        except (OSError, ValueError) as error:
            raise HTTPException(404, "That file can't be read.") from error
        return FileResponse(file, headers=OF_FILES, media_type="text/html" if name == REPORT else "text/plain")

    async def compare(self, request: Request) -> Response:
        """Serve the report that compares the runs in the query; while it is being built, a page that reloads."""
        # The list has the newest first; the oldest is what the others are compared with.
        keys = list(dict.fromkeys(reversed(request.query_params.getlist("run"))))
        folders = [self._folder_of(key) for key in keys]
        if not keys or any(key in self._page.runs.followers for key in keys):
            return self._say("Choose runs that have ended.", 400)
        report = await self._comparisons.report(folders, wait_s=1.0)
        if isinstance(report, Path):
            return FileResponse(report, headers=OF_FILES)
        if report is not None:
            return self._say(str(report), 422)
        answer = self._say(f"Reading the trials of {', '.join(folder.name for folder in folders)} …", 202)
        answer.headers["Refresh"] = "0"
        return answer

    def _say(self, message: str, status: int) -> Response:
        return HTMLResponse(self._page.render("page", view="runs", message=message), status)
