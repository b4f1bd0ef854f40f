"""Only an administrator can give a new version the time that it had in another store."""

from harness import error_code

TIME_S = 1_600_000_000


def dated(token, time_s=TIME_S):
    return {"x-hay-original-time": f"{time_s}000", "x-hay-administrator-token": token}


def test_objects_and_delete_markers_keep_their_time(server, tenant, s3, bucket):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    upload = s3.create_multipart_upload(Bucket=bucket, Key="a")["UploadId"]
    etag = s3.upload_part(Bucket=bucket, Key="a", UploadId=upload, PartNumber=1, Body=b"x")["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    completion = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    steps = [("PUT", "", b"x"), ("POST", f"?uploadId={upload}", completion), ("DELETE", "", b"")]
    for time_s, (method, query, body) in enumerate(steps, TIME_S):
        response = tenant.request(method, f"/{bucket}/a{query}", body, dated(server.admin_token, time_s))
        assert response.ok
    page = s3.list_object_versions(Bucket=bucket)
    times = [item["LastModified"].timestamp() for item in page["DeleteMarkers"] + page["Versions"]]
    assert times == [TIME_S + 2, TIME_S + 1, TIME_S]


def test_time_that_cannot_be_applied_fails_the_write(server, tenant, s3, bucket):
    s3.put_object(Bucket=bucket, Key="source")
    for headers, code in [
        ({"x-hay-original-time": "1000"}, "AccessDenied"),
        (dated(tenant.token), "AccessDenied"),
        (dated("unknown"), "AccessDenied"),
        (dated(server.admin_token, -1), "InvalidArgument"),
        (dated(server.admin_token, 10**16), "InvalidArgument"),
        (dated(server.admin_token) | {"x-amz-copy-source": f"{bucket}/source"}, "InvalidArgument"),
    ]:
        assert error_code(tenant.request("PUT", f"/{bucket}/a", b"", headers)) == code
    assert tenant.keys(bucket) == ["source"]
