"""In the drop-in mode, the S3 API has MinIO's default CORS and keys, and stores no ACLs."""

import pytest

from drop_in import DropIn
from harness import Tenant, fails
from test_access import arn, denied, grant, put_policy, statement
from test_harmless_acls import public_keys, write_with_public_acl
from test_minio_requests import send
from test_original_time import dated

ALLOWED = "https://app.shop.test"
OTHER = "https://app.shop.test.other.test"
ALLOW_ORIGIN = "Access-Control-Allow-Origin"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    directory = tmp_path_factory.mktemp("drop-in") / "server"
    with DropIn(directory, MINIO_API_CORS_ALLOW_ORIGIN="http://a.test,https://*.shop.test") as server:
        yield server


def preflight(server, url, origin):
    headers = {
        "Origin": origin,
        "Access-Control-Request-Method": "PUT",
        "Access-Control-Request-Headers": "x-a",
    }
    return send(server, "OPTIONS", url, headers=headers).headers.get(ALLOW_ORIGIN)


def test_bucket_without_rules_admits_the_configured_origins(server):
    s3 = server.root.s3
    s3.create_bucket(Bucket="uploads")
    url = s3.generate_presigned_url("put_object", {"Bucket": "uploads", "Key": "a"})
    for target, status in [(url, 200), (url + "0", 403), ("/uploads/a", 403), ("/missing/a", 403)]:
        for origin, expected in [(ALLOWED, ALLOWED), (OTHER, None)]:
            assert preflight(server, target, origin) == expected
            response = send(server, "PUT", target, data=b"x", headers={"Origin": origin})
            assert (response.status_code, response.headers.get(ALLOW_ORIGIN)) == (status, expected)
            assert ("ETag" in response.headers.get("Access-Control-Expose-Headers", "")) == bool(expected)
    for origin, status in [(ALLOWED, 200), (OTHER, 403)]:
        headers = {"Origin": origin, "Sec-Fetch-Site": "cross-site"}
        assert server.root.request("PUT", "/uploads/a", b"x", headers).status_code == status
    assert "Origin" in server.root.request("GET", "/uploads/a").headers["Vary"]


def test_rules_of_a_bucket_replace_the_default(server, s3, bucket):
    rules = [{"AllowedOrigins": [OTHER], "AllowedMethods": ["PUT"], "AllowedHeaders": ["*"]}]
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": rules})
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "a"})
    for target in [url, f"/{bucket}/a"]:
        assert [preflight(server, target, origin) for origin in [ALLOWED, OTHER]] == [None, OTHER]
    assert ALLOW_ORIGIN not in send(server, "PUT", url, data=b"x", headers={"Origin": ALLOWED}).headers


def test_dropped_acl_needs_the_right_to_write(server, tenant, s3, bucket):
    editor = tenant.new_user()
    grant(tenant, f"/{bucket}", editor, "editor")
    assert public_keys(server, bucket, write_with_public_acl(editor, bucket)) == []
    with denied():
        tenant.new_user().s3.put_object_acl(Bucket=bucket, Key="put", ACL="public-read")
    with fails("NoSuchKey"):
        s3.put_object_acl(Bucket=bucket, Key="missing", ACL="public-read")


def test_page_may_add_an_acl_to_a_presigned_upload(server, s3, bucket):
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": "a"})
    assert send(server, "PUT", url, data=b"x", headers={"x-amz-acl": "public-read"}).ok
    assert public_keys(server, bucket, ["a"]) == []


def post_form(server, s3, bucket, key):
    form = s3.generate_presigned_post(bucket, key)
    return send(server, "POST", form["url"], data=form["fields"], files={"file": b"x"}).status_code


def test_keys_lose_their_leading_slashes(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="/a", Body=b"x")
    s3.copy_object(Bucket=bucket, Key="//copy", CopySource=f"{bucket}//a")
    assert post_form(server, s3, bucket, "/form") == 204
    assert s3.create_multipart_upload(Bucket=bucket, Key="/parts")["Key"] == "parts"
    assert tenant.keys(bucket) == ["a", "copy", "form"]
    assert tenant.get(bucket, "a") == tenant.get(bucket, "/copy") == b"x"
    assert s3.list_objects_v2(Bucket=bucket, Prefix="/")["KeyCount"] == 0
    assert s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "/a"}]})["Deleted"] == [{"Key": "a"}]
    s3.delete_object(Bucket=bucket, Key="/copy")
    assert tenant.keys(bucket) == ["form"]


def test_key_of_only_slashes_does_not_address_the_bucket(tenant, s3, bucket):
    s3.delete_object(Bucket=bucket, Key="/")
    assert tenant.request("HEAD", f"/{bucket}").status_code == 200


def test_leading_slash_avoids_no_deny(server, tenant, s3, bucket):
    for key in ["secret", "original"]:
        s3.put_object(Bucket=bucket, Key=key)
    user = tenant.new_user()
    grant(tenant, f"/{bucket}", user, "editor")
    no_copies = statement("Deny", arn(tenant, user), "s3:PutObject", f"{bucket}/*")
    no_copies["Condition"] = {"StringEquals": {"s3:x-amz-copy-source": f"{bucket}/original"}}
    put_policy(s3, bucket, statement("Deny", arn(tenant, user), "s3:*", f"{bucket}/secret"), no_copies)
    assert [post_form(server, user.s3, bucket, key) for key in ["/secret", "/other"]] == [403, 204]
    for call in [user.s3.get_object, user.s3.put_object, user.s3.delete_object]:
        with denied():
            call(Bucket=bucket, Key="/secret")
    for key in ["/secret", "/original"]:
        with denied():
            user.s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/{key}")
    [error] = user.s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "/secret"}]})["Errors"]
    assert error["Code"] == "AccessDenied"


def test_migration_cannot_replace_an_object_through_a_leading_slash(server, tenant, bucket):
    assert tenant.request("PUT", f"/{bucket}/a", b"x", dated(server.admin_token)).ok
    for method in ["PUT", "DELETE"]:
        assert "leading slash" in tenant.request(method, f"/{bucket}//a", b"", dated(server.admin_token)).text
    assert tenant.get(bucket, "a") == b"x"


def test_lifecycle_rule_needs_no_filter(s3, bucket):
    rule = {"ID": "all", "Status": "Enabled", "Expiration": {"Days": 1}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == [rule | {"Prefix": ""}]


def test_leaving_the_mode_publishes_nothing(tmp_path):
    with DropIn(tmp_path / "server") as server:
        tenant = Tenant(server)
        s3, bucket = tenant.s3, tenant.new_bucket(ACL="public-read-write")
        # The empty key stands for the listing.
        keys = ["", *write_with_public_acl(tenant, bucket)]
        everyone = {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}
        document = {"Grants": [{"Grantee": everyone, "Permission": "FULL_CONTROL"}]}
        s3.put_object_acl(Bucket=bucket, Key="later", AccessControlPolicy=document)
        for acl in [{"ACL": "public-read"}, {"AccessControlPolicy": document}]:
            with fails("NotImplemented"):
                s3.put_bucket_acl(Bucket=bucket, **acl)
        s3.put_bucket_acl(Bucket=tenant.new_bucket(), ACL="private")
        assert public_keys(server, bucket, keys) == []
        assert preflight(server, f"/{bucket}/put", OTHER) == OTHER
        server.leave()
        assert preflight(server, f"/{bucket}/put", OTHER) is None
        tenant.client().put_object(Bucket=bucket, Key="new", ACL="public-read")
        assert public_keys(server, bucket, [*keys, "new"]) == ["new"]
