"""A SHA-256 that a client signs or declares names a chunk only if the chunk's bytes have it."""

import os

import pytest

from harness import MIB, error_code
from test_delta import holds
from test_rechunking import chunks
from test_signatures import Put, sha256


def signed(key, bucket, data, digest, status):
    response = Put(key, bucket, digest).send(data)
    assert error_code(response) == (status and "XAmzContentSHA256Mismatch")


def declared(key, bucket, data, digest, status):
    key.file("PUT", f"{bucket}/k", data=data, headers={"x-haystore-sha256": digest}, expect=status)


def uploaded(key, bucket, data, digest, status):
    start = {"path": f"{bucket}/k", "total_size": len(data), "chunk_size": 16 * MIB}
    route = "upload/" + key.native("POST", "upload/init", json=start).json()["upload_id"]
    key.native("PUT", f"{route}/chunk/0", data=data, headers={"x-haystore-sha256": digest}, expect=status)
    key.native("POST", f"{route}/complete", expect=status and 409)


@pytest.mark.parametrize("send", [signed, declared, uploaded])
@pytest.mark.parametrize(
    "size, chunking",
    [(100, "fixed"), (300_000, "fixed"), (8 * MIB, "content"), (8 * MIB + 1, "fixed"), (9 * MIB, "content")],
)
def test_wrong_hash_poisons_no_chunk(tenant, bucket, send, size, chunking):
    tenant.admin("PUT", "chunking", json={"path": f"/tenant:{tenant.name}/", "chunking": chunking})
    data = os.urandom(size)
    wrong = data[::-1]
    send(tenant, bucket, wrong, sha256(data[: 8 * MIB]), 400)
    assert tenant.keys(bucket) == []
    send(tenant, bucket, data, sha256(data), None)
    # Now the hash is that of stored content.
    send(tenant, bucket, wrong, sha256(data), 400)
    assert holds(tenant, f"{bucket}/k", data)
    for chunk in chunks(tenant, bucket, "k"):
        assert chunk["hash"] == sha256(data[chunk["offset"] : chunk["offset"] + chunk["size"]])
