"""A minimal S3 server in memory, with the latency of S3: a write takes 100 to 200 ms, and a read 30 to 60 ms.

It stands in for a remote store in benchmarks that have no CPU to spare: SeaweedFS needs about 20 s of this machine's CPU
for each GB. It serves the requests of brokers, of the relay and of the WAL in S3, including conditional writes and
multipart uploads, and verifies neither signatures nor checksums. Each connection carries 90 MB/s, which adds to the delay.
The copy of a part takes as long as its upload would, and reports its CRC32C.

    python -m bench.delayed_s3 PORT
"""

import itertools
import mmap
import random
import re
import socket
import sys
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlencode, urlsplit
from xml.sax.saxutils import escape

import crc32c
from fakes.processes.child_process import ChildProcess, free_ports

from bench import pinning

ENVIRONMENT = {"AWS_ACCESS_KEY_ID": "bench", "AWS_SECRET_ACCESS_KEY": "bench"}

_WRITE_S, _READ_S = (0.1, 0.2), (0.03, 0.06)
_BYTES_PER_S = 90e6
_STEP_BYTES = 256 * 1024
_PAGE = 1000
_PART_BYTES_MIN = 5 << 20

Body = bytes | bytearray | mmap.mmap | memoryview

_objects: dict[str, tuple[Body, str]] = {}
_uploads: dict[str, dict[int, Body]] = {}
_versions = itertools.count()
_lock = threading.Lock()


def _new_etag() -> str:
    return f'"{next(_versions):032x}"'


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_PUT(self) -> None:
        key, query, body = self._receive(_WRITE_S)
        if "uploadId" not in query:
            if etag := self._store(key, body):
                self._respond(200, ETag=etag)
        elif (parts := _uploads.get(query["uploadId"])) is None:
            self._refuse(404, "NoSuchUpload")
        elif "x-amz-copy-source" in self.headers:
            self._copy_part(parts, int(query["partNumber"]))
        else:
            parts[int(query["partNumber"])] = body
            self._respond(200, ETag=_new_etag())

    def do_POST(self) -> None:
        key, query, body = self._receive(_WRITE_S)
        if "delete" in query:
            with _lock:
                for deleted in re.findall("<Key>(.*?)</Key>", str(body, "utf-8")):
                    _objects.pop(deleted, None)
            self._respond(200, b"<DeleteResult></DeleteResult>")
        elif "uploads" in query:
            _uploads[upload_id := str(next(_versions))] = {}
            self._send_result("InitiateMultipartUploadResult", UploadId=upload_id)
        elif "uploadId" in query:
            self._complete(key, query["uploadId"], str(body, "utf-8"))
        else:
            self._refuse(501, "NotImplemented")

    def do_DELETE(self) -> None:
        _, query, _ = self._receive(_READ_S)
        if "uploadId" in query:
            _uploads.pop(query["uploadId"], None)
            self._respond(204)
        else:
            self._refuse(501, "NotImplemented")

    def do_GET(self) -> None:
        key, query, _ = self._receive(_READ_S)
        if "list-type" in query:
            self._list(query.get("prefix", ""), query.get("start-after", ""))
        elif not key:
            self._refuse(501, "NotImplemented")
        elif (found := _objects.get(key)) is None:
            self._refuse(404, "NoSuchKey")
        else:
            self._send_object(*found)

    do_HEAD = do_GET  # noqa: N815

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""

    def _receive(self, delay_s: tuple[float, float]) -> tuple[str, dict[str, str], Body]:
        url = urlsplit(self.path)
        body = self._read_body(int(self.headers.get("Content-Length", 0)))
        time.sleep(random.uniform(*delay_s))
        return unquote(url.path[1:].partition("/")[2]), dict(parse_qsl(url.query, keep_blank_values=True)), body

    def _read_body(self, size: int) -> Body:
        """Receive a body at the connection's speed. In one piece, two large bodies would occupy two CPUs for a while."""
        body, began = (
            (mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) if size > _STEP_BYTES else bytearray(size)),
            time.monotonic(),
        )
        view = memoryview(body)
        for start in range(0, size, _STEP_BYTES):
            if self.rfile.readinto(view[start : start + _STEP_BYTES]) < min(_STEP_BYTES, size - start):
                raise ConnectionAbortedError("the client gave up its request")
            time.sleep(max(0.0, began + min(size, start + _STEP_BYTES) / _BYTES_PER_S - time.monotonic()))
        return body

    def _store(self, key: str, body: Body) -> str | None:
        """Store an object and return its ETag, or refuse the request if its condition fails."""
        with _lock:
            old = _objects.get(key, (b"", None))[1]
            if self.headers.get("If-Match", old) == old and not (old and "If-None-Match" in self.headers):
                _objects[key] = body, (etag := _new_etag())
                return etag
        self._refuse(412, "PreconditionFailed")
        return None

    def _copy_part(self, parts: dict[int, Body], number: int) -> None:
        found = _objects.get(unquote(self.headers["x-amz-copy-source"]).lstrip("/").partition("/")[2])
        first, last = map(int, self.headers["x-amz-copy-source-range"].removeprefix("bytes=").split("-"))
        if found is None:
            self._refuse(404, "NoSuchKey")
        elif last >= len(found[0]):
            self._refuse(400, "InvalidArgument")
        else:
            parts[number] = part = memoryview(found[0])[first : last + 1]
            time.sleep(len(part) / _BYTES_PER_S)
            checksum = b64encode(crc32c.crc32c(part).to_bytes(4)).decode()
            self._send_result("CopyPartResult", ETag=_new_etag(), ChecksumCRC32C=checksum)

    def _complete(self, key: str, upload_id: str, request: str) -> None:
        if (stored := _uploads.pop(upload_id, None)) is None:
            self._refuse(404, "NoSuchUpload")
            return
        parts = [stored[int(number)] for number in re.findall(r"<PartNumber>(\d+)<", request)]
        if any(len(part) < _PART_BYTES_MIN for part in parts[:-1]):
            self._refuse(400, "EntityTooSmall")
        elif etag := self._store(key, b"".join(parts)):
            self._send_result("CompleteMultipartUploadResult", ETag=etag)

    def _send_result(self, name: str, **fields: str) -> None:
        content = "".join(f"<{field}>{value}</{field}>" for field, value in fields.items())
        self._respond(200, f"<{name}>{content}</{name}>".encode())

    def _send_object(self, body: Body, etag: str) -> None:
        part, headers = memoryview(body), {"ETag": etag, "Last-Modified": self.date_time_string()}
        if wanted := re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", "")):
            start = int(wanted[1])
            part = part[start : int(wanted[2] or len(body)) + 1]
            headers["Content-Range"] = f"bytes {start}-{start + len(part) - 1}/{len(body)}"
        if self.command != "HEAD":
            time.sleep(len(part) / _BYTES_PER_S)
        self._respond(206 if wanted else 200, part, **headers)

    def _list(self, prefix: str, after: str) -> None:
        with _lock:
            found = sorted(
                (key, len(body), etag)
                for key, (body, etag) in _objects.items()
                if key.startswith(prefix) and key > after
            )
        now = time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime())
        rows = "".join(
            f"<Contents><Key>{escape(key)}</Key><Size>{size}</Size><ETag>{etag}</ETag><LastModified>{now}</LastModified></Contents>"
            for key, size, etag in found[:_PAGE]
        )
        self._respond(
            200,
            f"<ListBucketResult><Name>bench</Name><IsTruncated>false</IsTruncated>{rows}</ListBucketResult>".encode(),
        )

    def _refuse(self, status: int, code: str) -> None:
        self._respond(status, f"<Error><Code>{code}</Code><Message>{code}</Message></Error>".encode())

    def _respond(self, status: int, body: bytes | memoryview = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)


class _Server(ThreadingHTTPServer):
    request_queue_size = 256


@contextmanager
def delayed_s3(directory: Path) -> Iterator[Callable[[str], str]]:
    """Run the server, and yield a function from a prefix to its bucket URI. Clients need ENVIRONMENT."""
    (port,) = free_ports(1)

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    command, path = [sys.executable, "-m", __name__, str(port)], str(Path(__file__).resolve().parents[1])
    server = ChildProcess(command, log_path=directory / "s3.log", environment={"PYTHONPATH": path})
    try:
        server.wait_ready(is_listening, 30)
        if pinning.is_pinned():
            pinning.lower_priority(server.pid)
        query = urlencode({"endpoint": f"http://127.0.0.1:{port}", "region": "us-east-1", "pathStyle": "true"})
        yield lambda prefix: f"s3://bench/{prefix}?{query}"
    finally:
        server.kill()


if __name__ == "__main__":
    _Server(("127.0.0.1", int(sys.argv[1])), _Handler).serve_forever()
