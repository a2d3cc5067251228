"""The startup check that a bucket provides the conditional writes and consistency that metadata and fencing need.

Some stores return 200 for a conditional write whose condition fails. On such a store two controllers, or two writers of
one object, could both win. `probes` has the single tests; `automq bucket check` runs all of them.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

from automq_broker.adapters.bucket.probes import (
    FULL_PROBES,
    STARTUP_PROBES,
    UNSAFE_PROBES,
    Probe,
    ProbeFailed,
    Sample,
    Severity,
)
from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.kernel.errors import AutomqError, Refused
from automq_broker.objects.keys import SELFTEST_PREFIX
from automq_broker.ports import Bucket, BucketDenied, BucketMissing, BucketUnavailable

_CLEANUP_S = 2.0
"""How long a check that failed or was cancelled waits for the deletion of its keys."""


@dataclass(frozen=True, slots=True)
class Result:
    """The outcome of one probe. `problem` is None if it passed."""

    probe: Probe
    problem: str | None


@runtime_checkable
class FeatureDetector(Protocol):
    """The interface of a bucket client that can detect which optional S3 features its server lacks, and adapt."""

    async def detect_features(self, key: str) -> Sequence[str]:
        """Test optional features on the temporary `key`, and return one warning for each finding."""


async def detect_features(bucket: Bucket, nonce: str) -> Sequence[str]:
    """Return non-fatal warnings about a bucket that has passed `check_bucket`. See FeatureDetector."""
    return await bucket.detect_features(f"{SELFTEST_PREFIX}{nonce}") if isinstance(bucket, FeatureDetector) else []


async def check_bucket(bucket: Bucket, nonce: str) -> list[str]:
    """Run the startup probes on temporary keys below selftest/, in about 16 requests. Return the warnings.

    `nonce` identifies the caller: letters and digits that no other process uses.

    Raises Refused if the bucket fails a required probe or denies access. Raises BucketUnavailable if it is unreachable.
    The check may then be repeated with the same nonce, which also deletes the keys that the failed check had to leave.
    """
    warnings = []
    async with _sample(bucket, nonce) as sample:
        for probe in STARTUP_PROBES:
            is_required = probe.severity is Severity.REQUIRED
            if (problem := await _problem_of(probe, sample, must_finish=is_required)) is None:
                continue
            if is_required:
                raise Refused(problem)
            warnings.append(problem)
    return warnings


async def check_for_new_cluster(bucket: Bucket, nonce: str) -> None:
    """Run the probes that a store must also pass to get a new cluster. Raises as `check_bucket` does.

    COST: they run together, in about 15 round trips.
    """
    async with _sample(bucket, nonce) as sample:
        probes = [asyncio.create_task(_problem_of(probe, sample, must_finish=True)) for probe in UNSAFE_PROBES]
        await gather_or_cancel(probes)
    if problems := list(filter(None, (each.result() for each in probes))):
        raise Refused(f"a new cluster could lose records in this bucket: {problems[0]}")


async def examine_bucket(bucket: Bucket, nonce: str) -> list[Result]:
    """Run all probes, also after one has failed. Raises Refused if access is denied, and BucketUnavailable."""
    async with _sample(bucket, nonce) as sample:
        return [
            Result(probe, await _problem_of(probe, sample, must_finish=probe.severity is not Severity.MINOR))
            for probe in FULL_PROBES
        ]


async def _problem_of(probe: Probe, sample: Sample, *, must_finish: bool) -> str | None:
    """Run a probe, and return what it found. With `must_finish`, an outage or a denial is raised instead."""
    try:
        await probe.run(sample)
    except ProbeFailed as failure:
        return str(failure)
    except AutomqError as error:
        if not must_finish:
            return f"the test '{probe.title}' could not finish: {error}"
        if isinstance(error, BucketDenied | BucketUnavailable | Refused):
            raise
        return f"the bucket failed the test '{probe.title}': {type(error).__name__}: {error}"
    return None


@contextlib.asynccontextmanager
async def _sample(bucket: Bucket, nonce: str) -> AsyncIterator[Sample]:
    """Yield the probes' objects. Those that no probe has deleted are deleted here."""
    sample = Sample(bucket, nonce)
    try:
        await sample.create()
        yield sample
    except ProbeFailed as failure:
        raise Refused(str(failure)) from None
    except BucketDenied as error:
        cause = error if isinstance(error, BucketMissing) else await _cause_of(error, bucket)
        raise Refused(f"{cause.summary}: {cause}") from error
    finally:
        if sample.is_stored:
            # A task of its own, because a write to an unresponsive store cannot be interrupted.
            deletion = asyncio.create_task(_try_delete(sample))
            await asyncio.wait([deletion], timeout=_CLEANUP_S)
            deletion.cancel()


async def _try_delete(sample: Sample) -> None:
    with contextlib.suppress(AutomqError):
        await sample.delete()


async def _cause_of(denial: BucketDenied, bucket: Bucket) -> BucketDenied:
    """Return the real cause of a denial.

    If the bucket is missing, SeaweedFS returns AccessDenied for a PUT and NoSuchBucket only for a read.
    """
    try:
        await bucket.list(SELFTEST_PREFIX)
    except BucketMissing as missing:
        return missing
    except (BucketDenied, BucketUnavailable):
        pass
    return denial
