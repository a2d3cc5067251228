"""The part of Confluent's Schema Registry API that serializers, the console and tables use, over https on loopback, with a login."""

import json
import ssl
import threading
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit
from uuid import UUID

from fakes.security.certificates import Authority
from google.protobuf.descriptor_pb2 import FileDescriptorProto

CREDENTIALS = "reader:pass word"


class SchemaRegistry:
    """A schema's version is its id. `asked` has the paths of GETs; `outage` is a status that answers every request.

    A Protobuf schema that is registered as a descriptor is served as Confluent's registry serves it. One that is
    registered as text is served as by a registry that ignores `format=serialized`.
    """

    def __init__(self, directory: Path) -> None:
        self.authority = Authority(directory, "registry-ca")
        self.credentials_file = directory / "registry.credentials"
        self.credentials_file.write_text(f"{CREDENTIALS}\r\n", encoding="utf-8-sig")
        self.url = ""
        self.outage: int | None = None
        self.asked: list[str] = []
        self._schemas: list[dict[str, Any]] = []

    def register(self, subject: str, given: dict[str, Any]) -> dict[str, Any]:
        number = len(self._schemas) + 1
        stored = {**given, "subject": subject, "id": number, "version": number, "guid": str(UUID(int=number))}
        if stored.get("schemaType") == "AVRO":
            del stored["schemaType"]
        self._schemas.append(stored)
        return stored

    def find(self, path: list[str], query: str) -> Any:
        match path:
            case ["schemas", "types"]:
                return ["AVRO", "JSON", "PROTOBUF"]
            case ["subjects", subject, "versions", "latest"]:
                return next((each for each in reversed(self._schemas) if each["subject"] == subject), None)
            case ["subjects", subject, "versions"]:
                return [each["version"] for each in self._schemas if each["subject"] == subject]
            case ["schemas", "ids", value, "versions"]:
                found = self.find(path[:-1], query)
                return found and [{"subject": found["subject"], "version": int(value)}]
            case ["schemas", "guids", _, "ids"]:
                found = self.find(path[:-1], query)
                return found and [{"context": ".", "id": found["id"]}]
            case ["schemas", "ids" | "guids" as by, value]:
                wanted = {by.removesuffix("s"): value}
                if subject := parse_qs(query).get("subject"):
                    wanted["subject"] = subject[0]
            case ["subjects", subject, "versions", version]:
                wanted = {"subject": subject, "version": version}
            case _:
                return None
        found = next((each for each in self._schemas if all(str(each[k]) == v for k, v in wanted.items())), None)
        if found is None or found.get("schemaType") != "PROTOBUF" or " " in found["schema"]:
            return found
        file = FileDescriptorProto.FromString(b64decode(found["schema"]))
        file.name = "default"
        text = b64encode(file.SerializeToString()).decode() if "format=serialized" in query else 'syntax = "proto3";'
        return {**found, "schema": text}


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.server.registry.asked.append(self.path)
        self._answer(self.server.registry.find(self._parts(), urlsplit(self.path).query))

    def do_POST(self) -> None:
        given = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self._answer(self.server.registry.register(self._parts()[1], given))

    def _parts(self) -> list[str]:
        return [unquote(each) for each in urlsplit(self.path).path.removeprefix("/registry/").split("/")]

    def _answer(self, found: dict[str, Any] | None) -> None:
        is_known = self.headers["Authorization"] == f"Basic {b64encode(CREDENTIALS.encode()).decode()}"
        status = self.server.registry.outage or (401 if not is_known else 200 if found else 404)
        body = json.dumps(found if status == 200 else {"error_code": status, "message": "refused"}).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def schema_registry(directory: Path) -> Iterator[SchemaRegistry]:
    """Until the block ends."""
    registry, context = SchemaRegistry(directory), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(registry.authority.issue("localhost", file_name="registry.pem"))
    with HTTPServer(("127.0.0.1", 0), _Handler) as server:
        server.registry, server.socket = registry, context.wrap_socket(server.socket, server_side=True)
        registry.url = f"https://localhost:{server.server_port}/registry/"
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.1})
        thread.start()
        try:
            yield registry
        finally:
            server.shutdown()
            thread.join()
