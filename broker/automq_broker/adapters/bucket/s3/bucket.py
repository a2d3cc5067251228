"""Reads, writes, lists and deletes objects on S3, or on an S3-compatible store that honours conditional writes.

Object data goes through obstore (Rust, without the GIL), and control requests go through boto3. Both use their blocking
APIs on bounded thread pools, because obstore's asynchronous API was seen to abort the process at exit on the standard
event loop.

Requests: an object up to `single_put_bytes` costs one PUT. A larger object costs one request per `part_bytes`, plus
two. The single-PUT limit is above the part size so that a stream object slightly above 64 MiB costs one request, not
four.

Integrity: every PUT carries its body's SHA-256 twice, in the signature and as the object's checksum. Without the
checksum, SeaweedFS stores the truncated body of a sender that died. Only the relay turns this off (`hashes_puts`).
A part of a multipart upload carries its MD5 instead of that checksum. `part_copy` describes the checks of
a composed object.
"""

import asyncio
from base64 import b64encode
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from hashlib import sha256
from http import HTTPStatus
from typing import Any

import obstore
from botocore.exceptions import BotoCoreError, ClientError
from botocore.parsers import ResponseParserError

from automq_broker.adapters.bucket.composition import check_limits
from automq_broker.adapters.bucket.part_stream import Parts
from automq_broker.adapters.bucket.s3.clients import CONTENT_TYPE, S3Clients, make_clients
from automq_broker.adapters.bucket.s3.errors import MalformedAuthorization, RegionRedirect, UnnamedNotFound, translated
from automq_broker.adapters.bucket.s3.lifecycle import read_harmful_rules, read_warnings
from automq_broker.adapters.bucket.s3.location import S3Location
from automq_broker.adapters.bucket.s3.multipart import MultipartTarget, split_parts, upload_multipart
from automq_broker.adapters.bucket.s3.old_versions import OldVersions, is_minio_version
from automq_broker.adapters.bucket.s3.part_copy import PARTS_AT_ONCE, Composition
from automq_broker.adapters.bucket.s3.region import WrongRegion, advice_on_region
from automq_broker.adapters.bucket.s3.responses import (
    body_of,
    check_deleted,
    continuation_token,
    page_of,
    required_field,
    stat_of,
)
from automq_broker.adapters.bucket.threaded import CONTROL_THREADS, Page, ThreadedBucket
from automq_broker.adapters.process.io_threads import OBJECT_CONCURRENCY, BucketConcurrency
from automq_broker.bucket_client.retries import REWRITE_PAUSE_S, retry_briefly
from automq_broker.kernel.errors import Corrupt
from automq_broker.ports import (
    PARTS_MAX,
    BucketDenied,
    BucketMissing,
    BucketUnavailable,
    Buffer,
    CopyUnsupported,
    NotFound,
    ObjectLock,
    ObjectStat,
    Part,
    PreconditionFailed,
)

PART_BYTES = 64 * 1024 * 1024
SINGLE_PUT_BYTES = 128 * 1024 * 1024
_PUT_BYTES_MAX = 5 * 1024**3
"""S3's size limit for a single PUT."""
_LIST_PAGE = 1000
_PART_WRITERS = 8
_DETECTION_GRACE_S = 1.0


def open_s3_bucket(
    location: S3Location,
    *,
    part_bytes: int = PART_BYTES,
    single_put_bytes: int = SINGLE_PUT_BYTES,
    lanes: BucketConcurrency = OBJECT_CONCURRENCY,
    hashes_puts: bool = True,
) -> "S3Bucket":
    """Open the bucket at `location`, without contacting it. Raises BucketDenied if the credential chain finds nothing."""
    clients = make_clients(
        location, connections=_PART_WRITERS + CONTROL_THREADS, data_timeout_s=lanes.timeout_s, hashes_puts=hashes_puts
    )
    return S3Bucket(location, clients, part_bytes=part_bytes, single_put_bytes=single_put_bytes, lanes=lanes)


class S3Bucket(ThreadedBucket):
    """Reads, writes, lists and deletes the objects of one S3 bucket.

    It implements `ports.Bucket`. `requests` counts billable requests by kind, including multipart parts.
    """

    def __init__(
        self,
        location: S3Location,
        clients: S3Clients,
        *,
        part_bytes: int,
        single_put_bytes: int,
        lanes: BucketConcurrency = OBJECT_CONCURRENCY,
    ) -> None:
        super().__init__("s3", lanes)
        self.location = location
        self.requests: Counter[str] = Counter()
        self.keeps_versions = False
        """See ports.VersionedBucket."""
        self._is_versioned_minio = False
        self._old_versions = OldVersions(self._delete_version)
        self._control = clients.control
        self._data_client = clients.data
        self._credentials = clients.credentials
        self._location_text = f"s3://{location.bucket} at {clients.endpoint}"
        self._prefix = f"{location.prefix}/" if location.prefix else ""
        self._part_bytes = part_bytes
        self._single_put_bytes = single_put_bytes
        self._encryption = _encryption_of(clients.location)
        self._part_pool = ThreadPoolExecutor(max_workers=_PART_WRITERS, thread_name_prefix="s3-part")
        self._detection: asyncio.Task[Sequence[str]] | None = None
        self._quotes_etags: bool | None = None
        """Whether If-Match carries the ETag's quotes. None until the store has accepted one of the two forms."""
        self._multipart_flaw: str | None = None
        """Why the store cannot complete a multipart upload conditionally, if the startup check has shown that."""

    def __repr__(self) -> str:
        return f"S3Bucket('s3://{self.location.bucket}/{self.location.prefix}')"

    async def detect_features(self, key: str) -> Sequence[str]:
        """See selftest.FeatureDetector.

        If the store lacks conditional multipart uploads, large objects use a single PUT.
        """
        # COST: a failed start cancels the caller. Each such start would leave a test object that nothing deletes.
        self._detection = asyncio.create_task(self._detect_features(key))
        return await asyncio.shield(self._detection)

    async def harmful_rules(self) -> Sequence[str]:
        """See probes.HasLifecycle."""
        return await self._controllers.read(
            partial(read_harmful_rules, self._control, self.location.bucket, self._prefix)
        )

    async def compose(self, key: str, parts: Sequence[Part]) -> None:
        """See Bucket.compose. If cancelled, it waits for the parts in flight and aborts the upload."""
        check_limits(parts)
        if self._multipart_flaw is not None:
            raise CopyUnsupported(f"the store has no conditional multipart uploads: {self._multipart_flaw}")
        composition = Composition(self._multipart_target(key, PARTS_AT_ONCE), parts, self._prefix, self._get)
        await self._writers.write(partial(self._compose, composition), on_cancel=composition.cancel)

    async def lock_of(self, key: str) -> ObjectLock | None:
        """See LockingBucket.lock_of."""
        return await self._controllers.read(partial(self._lock_of, key))

    async def set_lock(self, key: str, lock: ObjectLock) -> None:
        """See LockingBucket.set_lock."""
        await self._controllers.write(partial(self._set_lock, key, lock))

    async def close(self) -> None:
        """Release threads and connections. Running calls are allowed to finish."""
        try:
            if self._detection is not None and not self._detection.done():
                await asyncio.wait([self._detection], timeout=_DETECTION_GRACE_S)
        finally:
            if self._detection is not None:
                self._detection.cancel()
            await super().close()
            self._old_versions.close()
            self._part_pool.shutdown(wait=False)
            self._control.close()

    async def _detect_features(self, key: str) -> Sequence[str]:
        warnings = []
        if (problem := await self._multipart_problem(key)) is not None:
            self._single_put_bytes = _PUT_BYTES_MAX
            warnings.append(
                f"objects above {SINGLE_PUT_BYTES >> 20} MiB go to the bucket in one request each: {problem}"
            )
        is_minio = self._is_versioned_minio  # known since the test above has written an object
        read = partial(read_warnings, self._control, self.location.bucket, self._prefix, is_minio=is_minio)
        return [*await self._controllers.read(read), *warnings]

    async def _multipart_problem(self, key: str) -> str | None:
        """Test a conditional multipart upload on the temporary `key`. Return why it cannot be used, or None."""
        run = self._controllers.write
        try:
            await run(partial(self._put, key, [b"whole"], if_absent=True))
            overwrite = partial(self._put_in_parts, key, [b"parts"], if_absent=True)
            await retry_briefly(lambda: run(overwrite), [REWRITE_PAUSE_S])
            reason = self._multipart_flaw = "it ignores If-None-Match when a multipart upload is completed"
        except PreconditionFailed:
            reason = None
        except (BucketDenied, BucketUnavailable) as error:
            reason = str(error)
        with suppress(BucketDenied, BucketUnavailable):
            await retry_briefly(lambda: run(partial(self._delete, [key])), [REWRITE_PAUSE_S])
        return reason

    # Everything below runs on threads.

    def _count(self, kind: str) -> None:
        self.requests[kind] += 1

    def _get(self, key: str, start: int, end: int | None) -> memoryview:
        name, subject = self._prefix + key, f"get {key}"
        self._count("get")
        with self._absence_checked(key), self._request(subject):
            if end is None:
                found = obstore.get(self._data_client(), name, options={"range": {"offset": start}} if start else None)
                required_field(found.meta, "e_tag", subject)
                return memoryview(found.bytes())
            data = memoryview(obstore.get_range(self._data_client(), name, start=start, end=end))
        if len(data) != end - start:
            raise Corrupt(f"{key} ends at byte {start + len(data)}, but bytes {start}..{end} were requested")
        return data

    def _get_with_etag(self, key: str) -> tuple[bytes, str]:
        self._count("get")
        subject = f"get {key}"
        with self._absence_checked(key), self._request(subject):
            response = self._control.get_object(Bucket=self.location.bucket, Key=self._prefix + key)
            return body_of(response, subject), required_field(response, "ETag", subject)

    def _put(self, key: str, segments: Sequence[Buffer], if_absent: bool) -> str:
        if sum(map(len, segments)) > self._single_put_bytes:
            return self._put_in_parts(key, segments, if_absent)
        self._count("put")
        end_write = self._old_versions.begin_write(key)
        with _unnamed_404_as_outage(), self._request(f"put {key}"):
            response = obstore.put(
                self._data_client(),
                self._prefix + key,
                iter(segments),
                mode="create" if if_absent else "overwrite",
                use_multipart=False,
            )
        version = response.get("version")
        self.keeps_versions = version not in (None, "", "null")  # "null" if versioning is suspended
        self._is_versioned_minio = is_minio_version(version)
        end_write(version)
        return str(required_field(response, "e_tag", f"put {key}"))

    def _put_in_parts(self, key: str, segments: Sequence[Buffer], if_absent: bool) -> str:
        return self._upload(key, split_parts(segments, self._part_bytes), if_absent, parts_at_once=PARTS_MAX)

    def _put_stream(self, key: str, parts: Parts, if_absent: bool) -> None:
        self._upload(key, parts, if_absent, parts_at_once=1)

    def _upload(self, key: str, parts: Iterable[Sequence[Buffer]], if_absent: bool, *, parts_at_once: int) -> str:
        with _unnamed_404_as_outage(), self._located(), self._credentials.tried(f"put {key}"):
            return upload_multipart(self._multipart_target(key, parts_at_once), parts, if_absent=if_absent)

    def _compose(self, composition: Composition) -> None:
        with _unnamed_404_as_outage(), self._located(), self._credentials.tried("compose"):
            composition.run()

    def _multipart_target(self, key: str, parts_at_once: int) -> MultipartTarget:
        return MultipartTarget(
            client=self._control,
            pool=self._part_pool,
            bucket=self.location.bucket,
            key=self._prefix + key,
            encryption=self._encryption,
            count=self._count,
            parts_at_once=parts_at_once,
        )

    def _put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """Swap an object. The first swap that succeeds, which is the startup check's, decides the form of If-Match.

        Ceph RGW 16 and DigitalOcean Spaces refuse an ETag in quotes, although HTTP requires them. SAFETY: the form
        without quotes is tried only after the store has refused the object's current ETag, because another store might
        ignore a malformed condition. The startup check then tests a stale ETag in the chosen form.
        """
        bare = etag.strip('"')
        if self._quotes_etags is not None:
            return self._swap(key, data, etag if self._quotes_etags else bare)
        try:
            new_etag, self._quotes_etags = self._swap(key, data, etag), True
        except PreconditionFailed:
            if bare == etag or not self._has_etag(key, etag):
                raise
            new_etag, self._quotes_etags = self._swap(key, data, bare), False
        return new_etag

    def _has_etag(self, key: str, etag: str) -> bool:
        try:
            return self._head(key).etag == etag
        except NotFound:
            return False

    def _swap(self, key: str, data: bytes, etag: str) -> str:
        self._count("put_if_match")
        end_write = self._old_versions.begin_write(key)
        try:
            with self._request(f"put {key}"):
                response = self._control.put_object(
                    Bucket=self.location.bucket,
                    Key=self._prefix + key,
                    Body=data,
                    IfMatch=etag,
                    ContentType=CONTENT_TYPE,
                    ChecksumSHA256=b64encode(sha256(data).digest()).decode(),
                    **self._encryption,
                )
        except NotFound as error:  # AWS and moto return 404 where other stores return 412
            raise PreconditionFailed(str(error)) from None
        end_write(response.get("VersionId"))
        return str(required_field(response, "ETag", f"put {key}"))

    def _head(self, key: str) -> ObjectStat:
        return stat_of(key, self._head_object(key), "ContentLength", f"head {key}")

    def _head_object(self, key: str) -> Any:
        self._count("head")
        with self._absence_checked(key), self._request(f"head {key}"):
            return self._control.head_object(Bucket=self.location.bucket, Key=self._prefix + key)

    def _lock_of(self, key: str) -> ObjectLock | None:
        found = self._head_object(key)
        if (mode := found.get("ObjectLockMode")) and (until := found.get("ObjectLockRetainUntilDate")):
            return ObjectLock(mode, round(until.timestamp() * 1000))
        if found.get("VersionId") not in (None, "", "null"):  # Object Lock needs versioning
            with suppress(BotoCoreError, ResponseParserError):
                try:  # HEAD leaves out a lock that the caller may not read
                    self._control.get_object_retention(Bucket=self.location.bucket, Key=self._prefix + key)
                except ClientError as error:
                    if error.response["ResponseMetadata"]["HTTPStatusCode"] == HTTPStatus.FORBIDDEN:
                        raise BucketDenied(f"s3:GetObjectRetention is denied for {key}") from error
        return None

    def _set_lock(self, key: str, lock: ObjectLock) -> None:
        self._count("put")
        retention: Any = {"Mode": lock.mode, "RetainUntilDate": datetime.fromtimestamp(lock.until_ms / 1000, UTC)}
        with self._request(f"extend the lock of {key}"):
            self._control.put_object_retention(Bucket=self.location.bucket, Key=self._prefix + key, Retention=retention)

    @contextmanager
    def _request(self, subject: str) -> Iterator[None]:
        """Wrap a request: translate its errors, reload credentials after a denial, and explain a wrong region."""
        with self._located():
            try:
                with self._credentials.tried(subject), translated(subject):
                    yield
            except (RegionRedirect, MalformedAuthorization) as error:
                if advice := advice_on_region(self._control, self.location.bucket):
                    raise WrongRegion(f"{subject}: {advice}") from None
                if isinstance(error, MalformedAuthorization):
                    raise
                raise BucketDenied(
                    f"{subject}: the bucket is not in {self._control.meta.region_name}, or not at this endpoint: "
                    "name its region= in the bucket's URI"
                ) from None

    @contextmanager
    def _located(self) -> Iterator[None]:
        """Add the bucket's name and endpoint to errors that concern the bucket as a whole."""
        try:
            yield
        except BucketMissing as error:
            raise BucketMissing(
                f"{self._location_text} ({error}). Create it, or correct the name or the endpoint"
            ) from None
        except (BucketDenied, BucketUnavailable) as error:
            error.args = (f"{error} ({self._location_text})",)
            raise

    @contextmanager
    def _absence_checked(self, key: str) -> Iterator[None]:
        """Accept a 404 that does not name the key only if a listing confirms that the key is missing.

        Otherwise the error page of a proxy whose store is down would look like a deleted metadata head.
        """
        try:
            yield
        except UnnamedNotFound as error:
            if any(found.key == key for found in self._list(key, "")):
                raise BucketUnavailable(f"{error}, and the store lists the key") from None
            raise

    def _list(self, prefix: str, start_after: str) -> Page:
        subject = f"list {prefix}"
        # Without a start the parameter is left out: some stores take an empty one as a key.
        paging: dict[str, Any] = {"StartAfter": self._prefix + start_after} if start_after else {}
        while True:
            self._count("list")
            with _unnamed_404_as_outage(), self._request(subject):
                response = self._control.list_objects_v2(
                    Bucket=self.location.bucket, Prefix=self._prefix + prefix, MaxKeys=_LIST_PAGE, **paging
                )
            if page := page_of(response, self._prefix, subject):
                return page
            if (token := continuation_token(response, subject)) is None:
                return []
            if token == paging.get("ContinuationToken"):
                raise BucketUnavailable(f"{subject}: the listing makes no progress")
            paging["ContinuationToken"] = token

    def _delete(self, keys: Sequence[str]) -> None:
        self._count("delete")
        with _unnamed_404_as_outage(), self._request("delete"):
            response = self._control.delete_objects(
                Bucket=self.location.bucket,
                Delete={"Objects": [{"Key": self._prefix + key} for key in keys], "Quiet": True},
            )
        check_deleted(response, self._prefix)

    def _delete_version(self, key: str, version: str) -> None:
        self._count("delete")
        with self._located(), translated(f"delete a version of {key}"):
            self._control.delete_object(Bucket=self.location.bucket, Key=self._prefix + key, VersionId=version)


@contextmanager
def _unnamed_404_as_outage() -> Iterator[None]:
    """Wrap a call that cannot fail for a missing key. An unspecific 404 then comes from another server: an outage."""
    try:
        yield
    except UnnamedNotFound as error:
        raise BucketUnavailable(str(error)) from None


def _encryption_of(location: S3Location) -> dict[str, Any]:
    options: dict[str, Any] = {}
    if location.sse is not None:
        options["ServerSideEncryption"] = location.sse
    if location.kms_key_id is not None:
        options["SSEKMSKeyId"] = location.kms_key_id
    return options
