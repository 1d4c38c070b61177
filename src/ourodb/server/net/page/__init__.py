"""The page of the admin port: three files beside this one, served as they are, without a build step.

``page.js`` asks ``/overview`` for what it shows (``ourodb.server.admin.overview``). Names and texts in there come from
users, and the page could do all that the admin port does. So it puts them in as text only, and the browser is told to
take nothing but these files, to send nothing elsewhere, and to show the page inside no other.

Source: W3C, "Content Security Policy Level 3".
"""

from __future__ import annotations

from importlib.resources import files
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from aiohttp import web

FILES: Final = {
    "/": ("page.html", "text/html"),
    "/page.css": ("page.css", "text/css"),
    "/page.js": ("page.js", "text/javascript"),
}
"""By path: the file, and its type."""

HEADERS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src data:;"
        " base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    # A node that was upgraded has another page, at the same address.
    "Cache-Control": "no-cache",
}


async def serve(request: web.Request) -> web.Response:
    """Respond with the file at the request's path."""
    from aiohttp import web

    name, kind = FILES[request.path]
    text = files(__name__).joinpath(name).read_text(encoding="utf-8")
    return web.Response(text=text, content_type=kind, charset="utf-8", headers=HEADERS)
