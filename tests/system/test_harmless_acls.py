"""ACLs that give no new access need no right of their own, and bucket names matter only for anonymous access."""

import pytest

from harness import Tenant, error_code, fails
from test_access import denied, grant, put_policy, statement
from test_minio_requests import send


def write_with_public_acl(key, bucket):
    """Writes an object in each way that takes an ACL, and returns their keys."""
    s3, public = key.s3, {"Bucket": bucket, "ACL": "public-read"}
    s3.put_object(Key="put", Body=b"x", **public)
    s3.put_object(Bucket=bucket, Key="grant", GrantRead="uri=http://acs.amazonaws.com/groups/global/AllUsers")
    s3.copy_object(Key="copy", CopySource=f"{bucket}/put", **public)
    upload_id = s3.create_multipart_upload(Key="parts", **public)["UploadId"]
    upload = {"Bucket": bucket, "Key": "parts", "UploadId": upload_id}
    etag = s3.upload_part(PartNumber=1, Body=b"x", **upload)["ETag"]
    s3.complete_multipart_upload(MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]}, **upload)
    form = s3.generate_presigned_post(bucket, "form", {"acl": "public-read"}, [{"acl": "public-read"}])
    assert send(key.server, "POST", form["url"], data=form["fields"], files={"file": b"x"}).ok
    url = s3.generate_presigned_url("put_object", {"Key": "url", **public})
    assert send(key.server, "PUT", url, data=b"x", headers={"x-amz-acl": "public-read"}).ok
    s3.put_object(Bucket=bucket, Key="later")
    s3.put_object_acl(Key="later", **public)
    return ["put", "grant", "copy", "parts", "form", "url", "later"]


def public_keys(server, bucket, keys):
    return [key for key in keys if error_code(send(server, "GET", f"/{bucket}/{key}")) != "AccessDenied"]


def public_read(resource, **more):
    return statement("Allow", "*", "s3:GetObject", resource, **more)


@pytest.fixture
def editor(tenant, bucket):
    user = tenant.new_user()
    grant(tenant, f"/{bucket}", user, "editor")
    return user


def test_editors_acl_in_a_public_bucket_does_not_outlast_the_policy(server, s3, bucket, editor):
    put_policy(s3, bucket, public_read(f"{bucket}/*"))
    keys = write_with_public_acl(editor, bucket)
    assert public_keys(server, bucket, keys) == keys
    s3.delete_bucket_policy(Bucket=bucket)
    assert public_keys(server, bucket, keys) == []


def test_editors_acl_that_would_widen_access_is_refused(tenant, s3, bucket, editor):
    condition = {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
    put_policy(
        s3, bucket, public_read(f"{bucket}/public/*"), public_read(f"{bucket}/local/*", Condition=condition)
    )
    for key, acl in [
        ("private/a", {"ACL": "public-read"}),
        ("local/a", {"ACL": "public-read"}),
        ("public/a", {"GrantFullControl": f"id={tenant.name}/{editor.user}"}),
    ]:
        with denied() as caught:
            editor.s3.put_object(Bucket=bucket, Key=key, **acl)
        assert "s3:PutObjectAcl" in str(caught.value.response["Error"])
    assert tenant.keys(bucket) == []


def test_editor_reads_an_acl_and_is_never_told_that_a_public_object_became_private(s3, bucket, editor):
    target = {"Bucket": bucket, "Key": "a"}
    editor.s3.put_object(**target)
    editor.s3.put_object_acl(ACL="private", **target)
    assert len(editor.s3.get_object_acl(**target)["Grants"]) == 1
    s3.put_object_acl(ACL="public-read", **target)
    with denied():
        editor.s3.put_object_acl(ACL="private", **target)
    assert len(editor.s3.get_object_acl(**target)["Grants"]) == 2


def test_bucket_names_do_not_collide_without_anonymous_access(new_server):
    with new_server(anonymous=False) as server:
        for tenant in [Tenant(server), Tenant(server)]:
            tenant.s3.create_bucket(Bucket="media", ACL="public-read")
            keys = write_with_public_acl(tenant, "media")
            put_policy(tenant.s3, "media", public_read("media/*"))
            policy = tenant.s3.get_bucket_policy(Bucket="media")["Policy"]
            tenant.native("PUT", "buckets/media/policy", json={"document": policy})
            assert tenant.keys("media") == sorted(keys)
        assert public_keys(server, "media", keys) == []


def test_name_of_a_public_bucket_affects_only_another_public_bucket(server, s3, bucket):
    put_policy(s3, bucket, public_read(f"{bucket}/*"))
    other = Tenant(server).s3
    other.create_bucket(Bucket=bucket)
    other.put_object(Bucket=bucket, Key="a", ACL="private")
    with fails("BucketAlreadyExists", 409):
        other.put_object(Bucket=bucket, Key="a", ACL="public-read")
