"""An app of bench/many_apps.go, for flask run."""

import atexit
import os
import signal
import sys

from flask import Flask, request

app = Flask(__name__)
writes: list[bytes] = []
signal.signal(signal.SIGTERM, lambda *_: sys.exit())


@app.post("/")
def write() -> str:
    writes.append(request.get_data())
    return f"{os.environ['APP']} {os.environ['RELEASE']} {os.getpid()}"


@atexit.register
def save() -> None:
    with open(os.environ["APP"] + ".saved", "ab") as file:
        file.writelines(writes)
