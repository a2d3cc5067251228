"""Helpers that pass requests on to another WSGI application."""

from collections.abc import Iterable
from threading import Lock
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from werkzeug import Request, Response
from werkzeug.test import EnvironBuilder


def with_atomic_puts(application: WSGIApplication) -> WSGIApplication:
    """Serve one PUT at a time. moto checks a condition and stores the object in two steps, which a new cluster refuses."""
    lock = Lock()

    def serve(environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        if environ["REQUEST_METHOD"] != "PUT":
            return application(environ, start_response)
        with lock:
            return application(environ, start_response)

    return serve


def ask(application: WSGIApplication, request: Request) -> Response:
    """Return the application's response to a copy of a request whose body was already read."""
    again = EnvironBuilder(
        method=request.method,
        base_url=request.host_url,
        path=request.path,
        query_string=request.query_string.decode(),
        headers=[(name, value) for name, value in request.headers if name != "Content-Length"],
        data=request.get_data(),
    )
    return Response.from_app(application, again.get_environ(), buffered=True)
