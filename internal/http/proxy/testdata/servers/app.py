"""Handlers that respond with the path and do not read the body: WSGI, ASGI and aiohttp."""
import asyncio
import importlib
import os
from typing import Any


def wsgi(env: Any, start: Any) -> list[bytes]:
    path = env['PATH_INFO'].encode()
    start('200 OK', [('Content-Length', str(len(path)))])
    return [path]


async def asgi(scope: Any, receive: Any, send: Any) -> None:
    if scope['type'] != 'http':
        return
    path = scope['path'].encode()
    if path != b'/first':  # old versions of Hypercorn close the connection if the handler never waits
        await asyncio.sleep(0.001)
    status = 500 if path == b'/raise' else 200
    await send({'type': 'http.response.start', 'status': status, 'headers': [(b'content-length', b'%d' % len(path))]})
    await send({'type': 'http.response.body', 'body': path})
    if status == 500:  # as Starlette does
        await asyncio.sleep(0.002)
        raise RuntimeError


def run_aiohttp(port: int) -> None:
    web = importlib.import_module('aiohttp.web')  # the other servers do not need it

    async def handle(request: Any) -> Any:
        return web.Response(text=request.path)
    app = web.Application()
    app.router.add_route('*', '/{path:.*}', handle)
    web.run_app(app, host='127.0.0.1', port=port)


if __name__ == '__main__':
    run_aiohttp(int(os.environ['PORT']))
