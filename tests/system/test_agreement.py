"""After random writes through S3, the native API and `hay sync`, all three agree on bytes and on access."""

import os
import random
import secrets
import shutil

import pytest
from botocore.exceptions import ClientError

from test_access import arn, grant, put_policy, statement
from test_sync import hay, stored, sync  # noqa: F401

KEYS = [directory + name for directory in ["", "a/", "a/b/", "hr/", "run=0+0 é/"] for name in ["f", "g"]]
# Few sizes, so that most overwrites keep the size.
SIZES = [0, 3, 3, 70_000]
STEPS = 60


def read_tree(root):
    return {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()}


def s3_read(key, bucket, name):
    try:
        return key.get(bucket, name)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"]


def native_read(key, bucket, name, expected):
    response = key.file("GET", f"{bucket}/{name}", expect=expected if isinstance(expected, int) else 200)
    return response.content if response.ok else response.status_code


@pytest.mark.parametrize("run", range(3))
def test_interfaces_agree_after_random_writes(tenant, s3, bucket, sync, tmp_path, run):  # noqa: F811
    seed = int(os.environ.get("HAY_SEED") or secrets.randbits(64))
    print(f"seed: repeat with HAY_SEED={seed}")
    rng, model, local = random.Random(seed + run), {}, tmp_path / "d"
    upload = ["--delete", "d", f"hay:/{bucket}"]
    download = ["--delete", f"hay:/{bucket}", "d"]

    for _ in range(STEPS):
        key, data = rng.choice(KEYS), rng.randbytes(rng.choice(SIZES))
        path, other = f"{bucket}/{key}", rng.choice(KEYS)
        on_existing = ["s3 delete", "s3 copy", "delete", "patch", "sync delete"] if model.get(key) else []
        step = rng.choice(["s3 put", "s3 multipart", "put", "sync put", *on_existing])
        if step.startswith("sync"):
            sync(*download)
            assert read_tree(local) == model
        match step:
            case "s3 put":
                s3.put_object(Bucket=bucket, Key=key, Body=data, Metadata={"mtime": "1600000000"})
            case "s3 multipart":
                target = {"Bucket": bucket, "Key": key}
                target["UploadId"] = s3.create_multipart_upload(**target)["UploadId"]
                part = {"PartNumber": 1, "ETag": s3.upload_part(**target, PartNumber=1, Body=data)["ETag"]}
                s3.complete_multipart_upload(**target, MultipartUpload={"Parts": [part]})
            case "s3 copy":
                key, data = other, model[key]
                s3.copy_object(Bucket=bucket, Key=key, CopySource=path, MetadataDirective="REPLACE")
            case "s3 delete":
                s3.delete_object(Bucket=bucket, Key=key)
            case "put":
                tenant.file("PUT", path, data=data)
            case "patch":
                data = rng.randbytes(1) + model[key][1:]
                tenant.file("PATCH", path, data=data[:1], headers={"Content-Range": "bytes 0-0/*"})
            case "delete":
                tenant.file("DELETE", path)
            case "sync put":
                (local / key).parent.mkdir(parents=True, exist_ok=True)
                (local / key).write_bytes(data)
                os.utime(local / key, (1_600_000_000, 1_600_000_000))
                sync(*upload)
            case "sync delete":
                (local / key).unlink()
                sync(*upload)
        if step.endswith("delete"):
            del model[key]
        else:
            model[key] = data

    sync(*download)
    assert (read_tree(local), stored(tenant, bucket)) == (model, sorted(model))
    assert sync(*download) == []
    sync(*upload)
    assert sync(*upload) == sync(*download) == []

    user, hidden = tenant.new_user(), rng.choice(["hr/", "a/", "a/b/"])
    grant(tenant, f"/{bucket}/", user, "viewer")
    put_policy(s3, bucket, statement("Deny", arn(tenant, user), "s3:GetObject", f"{bucket}/{hidden}*"))
    for key, data in model.items():
        for reader, expected in [(tenant, data), (user, 403 if key.startswith(hidden) else data)]:
            assert s3_read(reader, bucket, key) == native_read(reader, bucket, key, expected) == expected, key
    shutil.rmtree(local)
    readable = {key: data for key, data in model.items() if not key.startswith(hidden)}
    sync(*download, token=user.token, code=0 if readable == model else 6)
    assert read_tree(local) == readable
