"""The same file operations through the native API, S3 and a mount. Each request is sent once."""

import time
from collections.abc import Iterator

import requests
from botocore import exceptions

from harness import MIB, Key
from mounts import Mount

# The errors of a request that meets a killed server. Any other error fails the test.
NATIVE_OUTAGES = {"unavailable", "overloaded", "deadline_exceeded"}
S3_OUTAGES = {"ServiceUnavailable", "SlowDown"}
# The smallest part that S3 accepts.
PART_BYTES = 5 * MIB
# A slow client pauses after each piece.
PIECE_BYTES = 64 * 1024
PAUSE_SECONDS = 0.03


class Unavailable(Exception):
    """The gateway has asked the client to try again."""


OUTAGES = (
    Unavailable,
    requests.ConnectionError,
    requests.exceptions.ChunkedEncodingError,
    exceptions.ConnectionClosedError,
    exceptions.EndpointConnectionError,
    exceptions.IncompleteReadError,
    exceptions.ResponseStreamingError,
)


class Native:
    name = "native"

    def __init__(self, key: Key, url: str) -> None:
        self._url = url
        self._headers = {"Authorization": f"Bearer {key.token}"}

    def call(self, method: str, route: str, may_be_absent: bool = False, **options) -> requests.Response:
        url = f"{self._url}/api/nfs/{route}"
        response = requests.request(method, url, headers=self._headers, timeout=120, **options)
        if response.ok or (may_be_absent and response.status_code == 404):
            return response
        assert response.json()["error"]["code"] in NATIVE_OUTAGES, f"{method} {url}: {response.text}"
        raise Unavailable(response.text)

    def read(self, path: str) -> bytes | None:
        response = self.call("GET", f"files/{path.lstrip('/')}", may_be_absent=True, stream=True)
        data = self._receive(response)
        return data if response.ok else None

    def write(self, path: str, data: bytes) -> None:
        self.call("PUT", f"files/{path}", data=data)

    def delete(self, path: str) -> None:
        self.call("DELETE", f"files/{path}")

    def names(self, directory: str) -> list[str]:
        return [entry["name"] for entry in self._pages(f"list/{directory}/", "entries")]

    def trash(self, directory: str) -> list[dict]:
        return list(self._pages("trash", "items", path=f"/{directory}"))

    def _receive(self, response: requests.Response) -> bytes:
        return response.content

    def _pages(self, route: str, field: str, **params: str) -> Iterator[dict]:
        while True:
            page = self.call("GET", route, params=params).json()
            yield from page[field]
            if not page["next"]:
                return
            params["after"] = page["next"]


class Slow(Native):
    name = "slow"

    def write(self, path: str, data: bytes) -> None:
        self.call("PUT", f"files/{path}", data=slowly(split(data, PIECE_BYTES)))

    def _receive(self, response: requests.Response) -> bytes:
        return b"".join(slowly(response.iter_content(PIECE_BYTES)))


class S3:
    name = "s3"

    def __init__(self, key: Key, url: str) -> None:
        self._client = key.client(url, read_timeout=120)

    def read(self, path: str) -> bytes | None:
        try:
            return self._call("get_object", path)["Body"].read()
        except self._client.exceptions.NoSuchKey:
            return None

    def write(self, path: str, data: bytes) -> None:
        if len(data) <= PART_BYTES:
            self._call("put_object", path, Body=data)
            return
        upload = self._call("create_multipart_upload", path)["UploadId"]
        parts = []
        for number, part in enumerate(split(data, PART_BYTES), 1):
            reply = self._call("upload_part", path, UploadId=upload, PartNumber=number, Body=part)
            parts.append({"PartNumber": number, "ETag": reply["ETag"]})
        self._call("complete_multipart_upload", path, UploadId=upload, MultipartUpload={"Parts": parts})

    def delete(self, path: str) -> None:
        self._call("delete_object", path)

    def names(self, directory: str) -> list[str]:
        bucket, prefix = f"{directory}/".split("/", 1)
        pages = self._client.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
        keys = [item["Key"] for page in pages for item in page.get("Contents", [])]
        return [key.removeprefix(prefix) for key in keys if key != prefix]

    def _call(self, operation: str, path: str, **options) -> dict:
        bucket, key = path.split("/", 1)
        try:
            return getattr(self._client, operation)(Bucket=bucket, Key=key, **options)
        except exceptions.ClientError as error:
            if error.response["Error"]["Code"] in S3_OUTAGES:
                raise Unavailable(str(error)) from error
            raise


class Mounted:
    """A mount waits for the end of an outage, so none of its calls may fail."""

    def __init__(self, name: str, mount: Mount) -> None:
        self.name = name
        self._mount = mount

    def read(self, path: str) -> bytes | None:
        try:
            return (self._mount / path).read_bytes()
        except FileNotFoundError:
            return None

    def write(self, path: str, data: bytes) -> None:
        (self._mount / path).write_bytes(data)

    def delete(self, path: str) -> None:
        (self._mount / path).unlink()

    def names(self, directory: str) -> list[str]:
        return [path.name for path in (self._mount / directory).iterdir()]


Interface = Native | S3 | Mounted


def split(data: bytes, size_bytes: int) -> Iterator[bytes]:
    return (data[start : start + size_bytes] for start in range(0, len(data), size_bytes))


def slowly(pieces: Iterator[bytes]) -> Iterator[bytes]:
    for piece in pieces:
        yield piece
        time.sleep(PAUSE_SECONDS)
