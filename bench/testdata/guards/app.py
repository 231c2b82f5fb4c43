"""A Flask app that calls ffmpeg. Like most, it does not notice that a client has left."""

import subprocess

from flask import Flask

app = Flask(__name__)


@app.get("/")
def transcode() -> bytes:
    # The input is read slowly, so that the job outlasts the client's patience on any machine.
    return subprocess.check_output(["sh", "transcode.sh", "-re"])
