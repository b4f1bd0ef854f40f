"""In the drop-in mode, the S3 API has MinIO's default CORS and stores no ACLs."""

import pytest

from drop_in import DropIn
from harness import Tenant, fails
from test_access import denied, grant
from test_harmless_acls import public_keys, write_with_public_acl
from test_minio_requests import send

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
