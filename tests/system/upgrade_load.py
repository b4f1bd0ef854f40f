"""A native and S3 load that sends each request once, and checks each answer."""

import hashlib
import itertools
import random
import threading
import time
import traceback
from collections import Counter
from contextlib import contextmanager
from types import SimpleNamespace

from harness import MIB, Key, unique

# Staged in the filers, one needle, and a streamed chunk.
SIZES = [1 << 10, 30 << 10, 300 << 10]
SEVERAL_CHUNKS_BYTES = 9 * MIB
PAUSE_SECONDS = 0.05


class Balancer:
    """Chooses a gateway for each request. It never tries a second one."""

    def __init__(self, cluster, tenant):
        made = {"name": tenant.name, "access_key_id": tenant.access_key_id, "token": tenant.token}
        self._keys = [
            Key(SimpleNamespace(native_url=native, s3_url=s3, verify=cluster.verify), made)
            for native, s3 in zip(cluster.native_urls, cluster.s3_urls, strict=True)
        ]
        self._excluded = None
        self._in_flight = Counter()
        self._changed = threading.Condition()

    def send(self, request):
        with self._changed:
            gateway = random.choice([n for n in range(len(self._keys)) if n != self._excluded])
            self._in_flight[gateway] += 1
        try:
            return request(self._keys[gateway])
        finally:
            with self._changed:
                self._in_flight[gateway] -= 1
                self._changed.notify_all()

    @contextmanager
    def without(self, gateway):
        with self._changed:
            self._excluded = gateway
            self._changed.wait_for(lambda: not self._in_flight[gateway])
        yield
        self._excluded = None


class Files:
    """A bucket that one thread uses through both APIs, and the digests of what it must contain."""

    def __init__(self, balancer, bucket):
        self.balancer, self.bucket = balancer, bucket
        self.digests = {}
        self.latencies = []

    def write(self, api, size, name=None):
        name, body = name or unique("file"), random.randbytes(size)
        if api == "native":
            self._native("PUT", name, data=body)
        else:
            self._s3("put_object", Key=name, Body=body)
        self.digests[name] = hashlib.sha256(body).digest()
        return name

    def read(self, api, name):
        if api == "native":
            body = self._native("GET", name).content
        else:
            body = self._send(lambda key: key.get(self.bucket, name))
        assert hashlib.sha256(body).digest() == self.digests[name], f"{name} has the wrong content"

    def begin_upload(self):
        """Sends the only part of a multipart upload, and returns a function that completes the upload."""
        name, body = unique("upload"), random.randbytes(SIZES[-1])
        upload = {"Key": name, "UploadId": self._s3("create_multipart_upload", Key=name)["UploadId"]}
        part = {"PartNumber": 1, "ETag": self._s3("upload_part", **upload, PartNumber=1, Body=body)["ETag"]}

        def complete():
            self._s3("complete_multipart_upload", **upload, MultipartUpload={"Parts": [part]})
            self.digests[name] = hashlib.sha256(body).digest()

        return complete

    def change(self):
        """Makes each kind of change through each API, and reads the result through the other."""
        for api, other in itertools.permutations(["native", "s3"]):
            name, copy = self.write(api, random.choice(SIZES)), unique("copy")
            self._s3("copy_object", Key=copy, CopySource=f"{self.bucket}/{name}")
            self.digests[copy] = self.digests[name]
            self.read(other, self.write(api, random.choice(SIZES), name))
            self.read(other, random.choice(list(self.digests)))
            if api == "native":
                self._native("DELETE", name)
            else:
                self._s3("delete_object", Key=name)
            del self.digests[name]
            self._native("GET", name, expect=404)
        self.begin_upload()()
        self.check_listing()

    def check_listing(self):
        names, page = [], {"IsTruncated": True}
        while page["IsTruncated"]:
            page = self._s3("list_objects_v2", **({"StartAfter": names[-1]} if names else {}))
            names += [item["Key"] for item in page.get("Contents", [])]
        assert names == sorted(self.digests), f"the listing differs in {set(names) ^ set(self.digests)}"

    def verify(self):
        self.check_listing()
        for api, name in itertools.product(["native", "s3"], self.digests):
            self.read(api, name)

    def _native(self, method, name, **options):
        return self._send(lambda key: key.file(method, f"{self.bucket}/{name}", **options))

    def _s3(self, operation, **fields):
        return self._send(lambda key: getattr(key.s3, operation)(Bucket=self.bucket, **fields))

    def _send(self, request):
        if threading.current_thread() is not threading.main_thread():
            time.sleep(PAUSE_SECONDS)
        started = time.monotonic()
        result = self.balancer.send(request)
        self.latencies.append(time.monotonic() - started)
        return result


class Load:
    """Repeats each task in a thread of its own, until the `with` block ends or a task fails."""

    def __init__(self, tasks):
        self._rounds = dict.fromkeys(tasks, 0)
        self._failures = []
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=self._repeat, args=(task,), daemon=True) for task in tasks]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        for thread in self._threads:
            thread.join()
        assert not self._failures, "\n".join(self._failures)

    def complete_round(self):
        """Waits until every task has run from start to end in the cluster's present state."""
        for task, rounds in list(self._rounds.items()):
            while self._rounds[task] < rounds + 2:
                assert not self._stop.wait(PAUSE_SECONDS), "a request failed"

    def _repeat(self, task):
        try:
            while not self._stop.is_set():
                task()
                self._rounds[task] += 1
        except Exception:  # noqa: BLE001
            self._failures.append(f"{time.strftime('%X')} {traceback.format_exc()}")
            self._stop.set()
