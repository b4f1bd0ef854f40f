"""The ways to upload a file, and damage to its stored copies. Each way writes `key` in `bucket`."""

import base64
import hashlib
import json
import os
import re
import subprocess
import tempfile
from pathlib import Path
from urllib.parse import urljoin

import requests

from harness import MIB
from observed import eventually
from servers import hay_binary

CHUNK = 8 * MIB
# Staged, sent after one call to the filer, streamed, and in two chunks.
STAGED, SMALL, MEDIUM, LARGE = 4096, 30_000, 200_000, CHUNK + MIB + 5


def hay(key, *words):
    env = {"HAY_SERVER": key.server.native_url, "HAY_TOKEN": key.token}
    if key.server.verify is not True:
        env["HAY_CA_FILE"] = key.server.verify
    command = [hay_binary(), *words]
    done = subprocess.run(command, check=False, env=env, capture_output=True, text=True, timeout=150)
    assert done.returncode == 0, (words, done.stdout, done.stderr)
    return done.stdout


def put(tenant, bucket, key, data):
    tenant.file("PUT", f"{bucket}/{key}", data=data)


def put_with_hash(tenant, bucket, key, data):
    headers = {"X-Haystore-Sha256": hashlib.sha256(data).hexdigest()}
    tenant.file("PUT", f"{bucket}/{key}", data=data, headers=headers)


def presigned(tenant, bucket, key, data):
    url = tenant.native("POST", "presign", json={"path": f"/{bucket}/{key}", "method": "upload"}).json()[
        "url"
    ]
    url = urljoin(tenant.server.native_url, url)
    requests.put(url, data=data, verify=tenant.server.verify, timeout=60).raise_for_status()


def as_user(tenant, bucket, key, data):
    """An ordinary user is never told what the tenant has."""
    user = tenant.new_user()
    grant = {"path": f"/{bucket}", "to": f"user:{user.user}", "permission": "editor"}
    tenant.native("POST", "permissions", json=grant)
    put(user, bucket, key, data)


def batch(tenant, bucket, key, data):
    record = json.dumps({"path": f"{bucket}/{key}", "length": len(data)}).encode() + b"\n" + data
    (result,) = tenant.native("POST", "batch/write", data=record).json()["results"]
    assert result["status"] == 201, result


def numbered_chunks(tenant, bucket, key, data):
    request = {"path": f"/{bucket}/{key}", "total_size": len(data), "chunk_size": CHUNK}
    upload = tenant.native("POST", "upload/init", json=request).json()["upload_id"]
    for number, start in enumerate(range(0, len(data), CHUNK)):
        tenant.native("PUT", f"upload/{upload}/chunk/{number}", data=data[start : start + CHUNK])
    tenant.native("POST", f"upload/{upload}/complete")


def send(tenant, method, url, headers, data=b""):
    headers = {"Authorization": f"Bearer {tenant.token}", **headers}
    url = urljoin(tenant.server.native_url, url)
    response = requests.request(
        method, url, data=data, headers=headers, verify=tenant.server.verify, timeout=60
    )
    assert response.ok, response.text
    return response


def tus(tenant, bucket, key, data):
    path = base64.b64encode(f"{bucket}/{key}".encode()).decode()
    start = {"Tus-Resumable": "1.0.0", "Upload-Length": str(len(data)), "Upload-Metadata": f"path {path}"}
    url = send(tenant, "POST", "/api/tus/", start).headers["Location"]
    rest = {"Tus-Resumable": "1.0.0", "Upload-Offset": "0", "Content-Type": "application/offset+octet-stream"}
    send(tenant, "PATCH", url, rest, data)


def ietf(tenant, bucket, key, data):
    url = send(tenant, "POST", f"/api/nfs/files/{bucket}/{key}", {"Upload-Complete": "?0"}).headers[
        "Location"
    ]
    rest = {"Upload-Offset": "0", "Upload-Complete": "?1", "Content-Type": "application/partial-upload"}
    send(tenant, "PATCH", url, rest, data)


def s3_put(tenant, bucket, key, data):
    tenant.s3.put_object(Bucket=bucket, Key=key, Body=data)


def s3_multipart(tenant, bucket, key, data):
    upload = {"Bucket": bucket, "Key": key}
    upload["UploadId"] = tenant.s3.create_multipart_upload(**upload)["UploadId"]
    parts = []
    # These parts do not end where chunks do, so the completion stores the data again.
    for number, start in enumerate(range(0, len(data), 5 * MIB), 1):
        part = tenant.s3.upload_part(**upload, PartNumber=number, Body=data[start : start + 5 * MIB])
        parts.append({"PartNumber": number, "ETag": part["ETag"]})
    tenant.s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})


def s3_form(tenant, bucket, key, data):
    form = tenant.s3.generate_presigned_post(bucket, key)
    options = {"verify": tenant.server.verify, "timeout": 60}
    requests.post(form["url"], data=form["fields"], files={"file": data}, **options).raise_for_status()


def hay_put(tenant, bucket, key, data, *flags):
    with tempfile.NamedTemporaryFile() as file:
        Path(file.name).write_bytes(data)
        hay(tenant, "put", file.name, f"/{bucket}/{key}", *flags)


def delta(tenant, bucket, key, data):
    """Its base is the file that `original_of` names."""
    hay_put(tenant, bucket, key, data, "--base", f"/{bucket}/{original_of(data)}")


# Each size that takes its own path through the gateway.
WAYS = [
    *((way, size) for way in (put, s3_put) for size in (STAGED, SMALL, MEDIUM)),
    (put_with_hash, LARGE),
    (presigned, SMALL),
    (as_user, MEDIUM),
    (batch, SMALL),
    (numbered_chunks, MEDIUM),
    (tus, MEDIUM),
    (ietf, MEDIUM),
    (s3_multipart, LARGE),
    (s3_form, SMALL),
    (delta, LARGE),
]


def original_of(data):
    return f"original-{data[:8].hex()}"


def store_originals(tenant, bucket, sizes):
    """Returns the data of new files, once all of it is in volumes."""
    contents = [os.urandom(size) for size in sizes]
    for data in contents:
        put(tenant, bucket, original_of(data), data)
    wait_until_packed(tenant)
    return contents


def filer_status(tenant):
    return tenant.admin("GET", "cluster/status").json()["filer"]


def wait_until_packed(tenant):
    eventually(lambda: filer_status(tenant)["staging"]["contents"] == 0)


def every_place(directory, data):
    """Each volume file below `directory` and offset in it at which the end of `data` is stored."""
    found = []
    for path in sorted(directory.rglob("*.vol")):
        try:
            found += [
                (path, match.start()) for match in re.finditer(re.escape(data[-64:]), path.read_bytes())
            ]
        except FileNotFoundError:
            # The volume has been moved or rewritten.
            continue
    return found


def places(directory, data):
    """Like `every_place`, but only the last in each file."""
    return list(dict(every_place(directory, data)).items())


def damage(found):
    """Overwrites these results of `places`, and returns their number."""
    for path, offset in found:
        with path.open("r+b") as file:
            file.seek(offset)
            file.write(bytes(64))
    return len(found)


def damage_start(server, data):
    """Overwrites every unencrypted copy of the start of `data`, and returns their number."""
    return damage(places(server.directory, data[:64]))
