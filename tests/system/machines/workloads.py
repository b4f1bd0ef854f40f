"""What the clients write and read, and the checks of it. A request that fails raises one of `FAILURES`."""

import itertools
import random
import time
from collections import defaultdict
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from botocore.exceptions import BotoCoreError, ClientError

from harness import Tenant, unique

from .cluster import Cluster, Machine
from .linearizability import CompareAndSet, Operation, Outcome, Read, is_linearizable

FAILURES = (BotoCoreError, ClientError)


def get(s3, bucket: str, key: str) -> tuple[bytes, str] | None:
    """The contents and the ETag, or None if the gateway answers that the key is absent."""
    try:
        response = s3.get_object(Bucket=bucket, Key=key)
    except s3.exceptions.NoSuchKey:
        return None
    return response["Body"].read(), response["ETag"]


class Files:
    """Files of one size, each written once. The name determines the contents."""

    def __init__(self, bucket: str, size_bytes: int) -> None:
        self._bucket = bucket
        self._size_bytes = size_bytes
        self._prefix = unique("files")
        self.acknowledged: list[str] = []
        # These writes may have taken effect.
        self._unanswered: set[str] = set()

    def write(self, s3) -> None:
        key = unique(self._prefix)
        self._unanswered.add(key)
        s3.put_object(Bucket=self._bucket, Key=key, Body=self._contents(key))
        self.acknowledged.append(key)
        self._unanswered.remove(key)

    def delete(self, s3) -> None:
        """Deletes the oldest file. No read may be in flight."""
        s3.delete_object(Bucket=self._bucket, Key=self.acknowledged.pop(0))

    def read(self, s3) -> None:
        self._check(s3, random.choice(self.acknowledged))

    def verify(self, gateways: list) -> int:
        """Checks the listing and reads every file in it. Returns the number of acknowledged files."""
        paginator = random.choice(gateways).get_paginator("list_objects_v2")
        pages = paginator.paginate(Bucket=self._bucket, Prefix=self._prefix)
        listed = {item["Key"] for page in pages for item in page.get("Contents", [])}
        assert listed - self._unanswered == set(self.acknowledged)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda key: self._check(random.choice(gateways), key), listed))
        return len(self.acknowledged)

    def _check(self, s3, key: str) -> None:
        found = get(s3, self._bucket, key)
        assert found, f"the file {key} is absent"
        is_intact = found[0] == self._contents(key)
        assert is_intact, f"the file {key} has wrong contents"

    def _contents(self, key: str) -> bytes:
        return random.Random(key).randbytes(self._size_bytes)


class Stock:
    """Files of each size that takes its own path into the store, in a new tenant."""

    # Inlined, staged, in a volume for small needles, and in one for large needles.
    SIZES_BYTES = (100, 4096, 30_000, 300_000)

    def __init__(self, cluster: Cluster, sizes_bytes: Sequence[int] = SIZES_BYTES) -> None:
        self._cluster = cluster
        self._tenant = Tenant(cluster)
        bucket = self._tenant.new_bucket()
        self._files = [Files(bucket, size_bytes) for size_bytes in sizes_bytes]

    def write(self, *machines: Machine, count: int = 2) -> None:
        """Writes so many files of each size through each of these machines, or else through each running one."""
        for s3, files, _ in itertools.product(self._clients(machines), self._files, range(count)):
            files.write(s3)

    def delete(self) -> None:
        s3 = random.choice(self._clients())
        for files in self._files:
            files.delete(s3)

    def verify(self, *machines: Machine) -> None:
        """Reads every file through each of these machines, or else through each running one."""
        for s3, files in itertools.product(self._clients(machines), self._files):
            files.verify([s3])

    def _clients(self, machines: Sequence[Machine] = ()) -> list:
        return [self._tenant.client(machine.s3_url) for machine in machines or self._cluster.running]


class Registers:
    """A few keys that all clients read and write conditionally, and the history of each."""

    def __init__(self, bucket: str) -> None:
        self._bucket = bucket
        self._histories: dict[str, list[Operation]] = defaultdict(list)
        # The value and the ETag that a gateway has last returned for a key.
        self._known: dict[tuple[object, str], tuple[str, str]] = {}

    def read(self, s3) -> None:
        self._read(s3, self._choose_key())

    def write(self, s3) -> None:
        """Replaces the value that this gateway has last returned. A refusal is a successful request."""
        key = self._choose_key()
        expected, etag = self._known.get((s3, key), (None, None))
        condition = {"IfMatch": etag} if etag else {"IfNoneMatch": "*"}
        value = unique("value")
        outcome = Outcome.UNKNOWN
        start = time.monotonic()
        try:
            response = s3.put_object(Bucket=self._bucket, Key=key, Body=value.encode(), **condition)
            outcome = Outcome.STORED
            self._known[s3, key] = (value, response["ETag"])
        except ClientError as error:
            if error.response["Error"]["Code"] not in ("PreconditionFailed", "NoSuchKey"):
                raise
            outcome = Outcome.REFUSED
        finally:
            self._histories[key].append(CompareAndSet(start, time.monotonic(), expected, value, outcome))

    def verify(self, gateways: list) -> int:
        """Reads each key through every gateway, checks its history, and returns the number of operations."""
        for key, history in self._histories.items():
            for s3 in gateways:
                self._read(s3, key)
            lines = "\n".join(map(str, sorted(history, key=lambda operation: operation.start)))
            assert is_linearizable(history), f"the history of {key} is not linearizable:\n{lines}"
        operations = [operation for history in self._histories.values() for operation in history]
        outcomes = {operation.outcome for operation in operations if isinstance(operation, CompareAndSet)}
        assert outcomes >= {Outcome.STORED, Outcome.REFUSED}, "the clients did not compete for a key"
        return len(operations)

    def _read(self, s3, key: str) -> None:
        start = time.monotonic()
        found = get(s3, self._bucket, key)
        value = found[0].decode() if found else None
        self._histories[key].append(Read(start, time.monotonic(), value))
        if found:
            self._known[s3, key] = (value, found[1])

    @staticmethod
    def _choose_key() -> str:
        # The last key changes every two seconds, so that creations also compete during a fault.
        return random.choice(["register-a", "register-b", f"register-{time.monotonic() // 2:.0f}"])
