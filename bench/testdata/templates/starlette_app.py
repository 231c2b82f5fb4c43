"""The same function for Starlette and uvicorn."""

import os

import uvicorn
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse
from starlette.routing import Route


async def handle(request: Request) -> PlainTextResponse:
    await request.body()
    return PlainTextResponse("hello\n")


app = Starlette(routes=[Route("/", handle, methods=["GET", "POST"])])
uvicorn.run(app, port=int(os.environ["PORT"]), access_log=False)
