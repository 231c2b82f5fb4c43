"""An app of bench/many_apps.go, and its manage.py."""

import atexit
import os
import signal
import sys

from django.conf import settings
from django.core.management import execute_from_command_line
from django.http import HttpRequest, HttpResponse
from django.urls import path

writes: list[bytes] = []


def write(request: HttpRequest) -> HttpResponse:
    writes.append(request.body)
    return HttpResponse(f"{os.environ['APP']} {os.environ['RELEASE']} {os.getpid()}")


@atexit.register
def save() -> None:
    with open(os.environ["APP"] + ".saved", "ab") as file:
        file.writelines(writes)


urlpatterns = [path("", write)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["127.0.0.1"], SECRET_KEY="bench")
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
execute_from_command_line()
