"""Times one slice of a `PythonStore`, in the environment that has the libraries."""

import hashlib
import json
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from typing import Any

Reader = Callable[[list[str]], list[bytes]]


def haystore_reader(job: dict[str, Any]) -> Reader:
    _, token = job["key"]
    client = import_module("haystore").Client(job["native_url"], token)
    return lambda paths: [data for _, data in client.read_many(paths)]


def boto3_reader(job: dict[str, Any]) -> Reader:
    key_id, secret = job["key"]
    client = import_module("boto3").client(
        "s3",
        endpoint_url=job["s3_url"],
        aws_access_key_id=key_id,
        aws_secret_access_key=secret,
        region_name="us-east-1",
        config=import_module("botocore.config").Config(max_pool_connections=job["threads"]),
    )

    def get(path: str) -> bytes:
        _, bucket, key = path.split("/", 2)
        return bytes(client.get_object(Bucket=bucket, Key=key)["Body"].read())

    return lambda paths: list(ThreadPoolExecutor(job["threads"]).map(get, paths))


def main() -> None:
    job = json.load(sys.stdin)
    read = {"haystore": haystore_reader, "boto3": boto3_reader}[job["library"]](job)
    # The first request loads modules and models.
    read(job["paths"][:1])
    started = time.perf_counter()
    files = read(job["paths"])
    seconds = time.perf_counter() - started
    print(json.dumps({"seconds": seconds, "sha256": hashlib.sha256(b"".join(files)).hexdigest()}))


if __name__ == "__main__":
    main()
