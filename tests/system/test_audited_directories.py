"""A tenant's own reads and deletes in its audit log, and the actors of reads through links."""

import pytest
import requests

from harness import Tenant, unique
from test_access import link, put_policy, statement
from test_native import set_versioning
from test_open_files import hold
from test_public_links import use
from test_saved_access import delete, restore, user_with
from test_undo import hay
from test_webhooks import move, put

FILE = "staff/pay/f"


def setting(key, method, path="/", expect=None):
    """Returns the audited directories after the request."""
    reply = key.native(method, "audit/directories", params={"path": path}, expect=expect).json()
    return [directory["path"] for directory in reply.get("directories", [])]


def records(tenant, action, field="principal_name", **params):
    found = tenant.native("GET", "audit", params=params).json()["records"]
    return [(r["object"], r[field]) for r in found if (r["action"], r["outcome"]) == (action, "done")]


def read_paths(tenant):
    return [path for path, _ in records(tenant, "read")]


def copy_part(key):
    target = {"Bucket": "open", "Key": "copy"}
    upload = key.s3.create_multipart_upload(**target)["UploadId"]
    key.s3.upload_part_copy(**target, UploadId=upload, PartNumber=1, CopySource=FILE)


READS = {
    "native": lambda key: key.file("GET", FILE),
    "native-range": lambda key: key.file("GET", FILE, headers={"Range": "bytes=-2"}),
    "stream": lambda key: key.native("GET", f"stream/{FILE}"),
    "archive": lambda key: key.native("POST", "archive", json={"path": "staff"}),
    "batch": lambda key: key.native("POST", "batch/read", json={"paths": [FILE, "open/f"]}),
    "concat": lambda key: key.native("POST", "concat", json={"path": "copy", "parts": [{"path": FILE}]}),
    "s3": lambda key: key.get("staff", "pay/f"),
    "s3-range": lambda key: key.get("staff", "pay/f", Range="bytes=1-2"),
    "s3-copy": lambda key: key.s3.copy_object(Bucket="open", Key="copy", CopySource=FILE),
    "s3-part-copy": copy_part,
}


@pytest.fixture
def tenant(server):
    tenant = Tenant(server)
    put(tenant, FILE, "staff/payroll", "open/f")
    assert setting(tenant, "PUT", "staff/pay") == ["/staff/pay/"]
    return tenant


@pytest.fixture
def ann(tenant):
    return user_with(tenant, "/", "editor")


@pytest.mark.parametrize("kind", READS)
def test_each_readers_first_read_is_recorded(tenant, ann, kind):
    for key in ann, tenant, ann:
        READS[kind](key)
    assert records(tenant, "read") == [(FILE, f"user:{ann.user}"), (FILE, "key:main")]


def test_metadata_reads_and_other_directories_are_not_recorded(tenant, s3):
    tenant.file("HEAD", FILE)
    s3.head_object(Bucket="staff", Key="pay/f")
    tenant.keys("staff")
    tenant.get("staff", "payroll")
    tenant.native("PUT", "trash", json={"period_s": "1d"})
    move(tenant, "staff/payroll", "moved")
    delete(tenant, "moved")
    delete(tenant, "open/")
    directory, file = tenant.native("GET", "trash").json()["items"]
    for address in file["address"], directory["address"] + "f":
        tenant.file("GET", address)
    assert records(tenant, "read") == records(tenant, "write") == []


def test_read_through_a_symlink_names_the_target(server, tenant):
    other = Tenant(server)
    setting(other, "PUT", "/")
    linked = link(tenant, "/staff/pay/", other)
    other.file("GET", f"{linked}/f")
    other.new_key().get(linked, "f")
    assert (read_paths(tenant), read_paths(other)) == ([FILE, FILE], [])


def test_other_tenants_and_anonymous_callers_are_recorded_once(server, tenant, s3, anonymous):
    other = Tenant(server)
    link(tenant, "/staff/", other, "editor")
    put_policy(s3, "staff", statement("Allow", "*", "s3:*", "staff/*"))
    other.file("GET", f"tenant:{tenant.name}/{FILE}")
    anonymous.get_object(Bucket="staff", Key="pay/f")
    delete(other, f"tenant:{tenant.name}/{FILE}")
    put(tenant, FILE)
    anonymous.delete_object(Bucket="staff", Key="pay/f")
    for action in "read", "write":
        assert records(tenant, action, "other_tenant") == [(FILE, other.id), (FILE, None)]


@pytest.mark.parametrize("is_renamed", [False, True])
def test_reads_of_saved_files_are_recorded(tenant, ann, is_renamed):
    tenant.native("PUT", "trash", json={"period_s": "1d"})
    tenant.native("POST", "snapshots", json={"name": "v1", "path": "staff/"})
    handle = hold(tenant, FILE).lstrip("/")
    delete(tenant, FILE)
    [item] = tenant.native("GET", "trash").json()["items"]
    if is_renamed:
        move(tenant, "staff/pay/", "staff/wages/")
    for address in f"tenant:/@v1/{FILE}", item["address"], handle, "tenant:/@v1/staff/payroll":
        tenant.file("GET", address)
    ann.get("staff_v1", "pay/f")
    assert len(records(tenant, "read")) == 4
    assert records(tenant, "read", path=FILE) == records(tenant, "read")


def test_restore_to_another_directory_is_recorded(tenant, ann):
    tenant.native("POST", "snapshots", json={"name": "v1", "path": "staff/"})
    for path in FILE, "staff/":
        restore(ann, f"tenant:/@v1/{path}", to=f"{unique('copy')}/{path}")
    assert records(tenant, "restore") == [(path, f"user:{ann.user}") for path in (FILE, "staff/")]


def test_reads_and_deletes_of_versions_are_recorded(tenant, s3, ann):
    set_versioning(s3, "staff", "Enabled")
    put(tenant, FILE, FILE)
    old = tenant.native("GET", f"versions/{FILE}").json()["versions"][1]
    ann.file("GET", old["address"])
    tenant.get("staff", "pay/f", VersionId=old["id"])
    s3.delete_object(Bucket="staff", Key="pay/f", VersionId=old["id"])
    delete(ann, FILE)
    assert records(tenant, "write", "detail") == [(FILE, "stored")] * 2 + [(FILE, "removed")] * 2
    assert [name for _, name in records(tenant, "read", path=FILE)] == [f"user:{ann.user}", "key:main"]


@pytest.mark.parametrize("versioned", [False, True])
def test_deletes_name_each_file(tenant, s3, ann, versioned):
    if versioned:
        set_versioning(s3, "staff", "Enabled")
    paths = [f"staff/pay/{name}" for name in ("a", "b", "c", "d/e", "f")]
    put(tenant, *paths[:-1])
    delete(ann, paths[0])
    ann.s3.delete_object(Bucket="staff", Key="pay/b")
    ann.s3.delete_objects(Bucket="staff", Delete={"Objects": [{"Key": "pay/c"}]})
    delete(ann, "staff/pay/" if versioned else "staff/")
    files = [record for record in records(tenant, "write") if not record[0].endswith("/")]
    assert sorted(files) == [(path, f"user:{ann.user}") for path in paths]
    hay(tenant, "audit", "verify")


def test_large_delete_is_one_record_with_a_count(tenant):
    put(tenant, *[f"staff/pay/d/{number}" for number in range(20)])
    delete(tenant, "staff/pay/d/")
    assert records(tenant, "write", "count") == [("staff/pay/d/", 21)]


def test_rename_out_is_the_last_record_of_a_file(tenant, ann):
    move(ann, FILE, "open/taken")
    ann.file("GET", "open/taken")
    assert records(tenant, "write", "detail") == [(FILE, "renamed to open/taken")]
    assert read_paths(tenant) == []


def test_setting_follows_a_rename_and_outlasts_a_delete(tenant, ann):
    move(ann, "staff/", "people/")
    put(ann, FILE)
    for path in FILE, "people/pay/f":
        ann.file("GET", path)
    delete(ann, "people/")
    assert setting(tenant, "GET") == ["/people/pay/"]
    put(ann, "people/pay/new")
    ann.get("people", "pay/new")
    assert read_paths(tenant) == ["people/pay/f", "people/pay/new"]
    delete(ann, "people/")
    assert setting(tenant, "DELETE", "people/pay") == []


def test_only_managers_change_the_setting(server, tenant):
    member, other = user_with(tenant, "/", "owner"), Tenant(server)
    link(tenant, "/staff/", other, "editor")
    for method in "GET", "PUT", "DELETE":
        setting(member, method, "staff/pay", 403)
        setting(other, method, f"tenant:{tenant.name}/staff/pay", 404 if method == "GET" else 403)
    setting(tenant.new_key(access="read"), "DELETE", "staff/pay", 403)
    tenant.admin("PUT", "audit/directories", params={"path": f"tenant:{tenant.name}/open"})
    assert setting(tenant.new_user("manager"), "PUT", "/") == ["/", "/open/", "/staff/pay/"]


def test_bad_paths_change_nothing(tenant):
    shared = f"/shared/{unique('space')}"
    tenant.native("POST", "namespaces", json={"path": shared})
    for path, status in (None, 400), ("absent", 404), (FILE, 404), (shared, 403):
        setting(tenant, "PUT", path, status)
    setting(tenant, "DELETE", "staff/pay/inner", 412)
    assert setting(tenant, "PUT", "staff/pay/") == ["/staff/pay/"]


def test_hay_audit_turns_recording_on_and_off(tenant, ann):
    tenant.file("GET", "open/f")
    hay(tenant, "audit", "enable", "/open")
    tenant.file("GET", "open/f")
    for directory in "open", "staff/pay":
        assert f"/{directory}/" in hay(tenant, "audit", "directories").stdout.decode()
        hay(tenant, "audit", "disable", directory)
        ann.file("GET", f"{directory}/f")
        delete(ann, f"{directory}/f")
    assert (read_paths(tenant), records(tenant, "write")) == (["open/f"], [])
    states = [detail.split()[-1] for _, detail in records(tenant, "configure_bucket", "detail")]
    assert states == ["on", "on", "off", "off"]
    for time in "1d", "yesterday":
        assert b"open/f" in hay(tenant, "audit", "list", "--path", "/open", "--since", time).stdout
        assert b"open/f" not in hay(tenant, "audit", "list", "--until", time).stdout
    hay(tenant, "audit", "verify")


@pytest.mark.parametrize(
    ("route", "action"), [("presign", "presign"), ("public-links", "create_public_link")]
)
def test_link_reads_are_not_the_creators_own(server, tenant, ann, route, action):
    paths = [FILE, "open/f", "staff/"]
    put(tenant, "staff/pay/g")
    for path in paths:
        assert use(server, ann.native("POST", route, json={"path": path}).json()).ok
    expected = {(path, f"link of user:{ann.user}") for path in [*paths, "staff/pay/g"]}
    assert set(records(tenant, "read")) == expected
    ann.file("GET", FILE)
    assert records(tenant, "read")[-1] == (FILE, f"user:{ann.user}")
    words = hay(tenant, "audit", "list").stdout.decode().split()
    assert action in words and "create_share" not in words


@pytest.mark.parametrize("signature", ["s3", "s3v4"])
def test_s3_presigned_reads_are_not_the_creators_own(server, tenant, signature):
    signer = tenant.client(signature_version=signature)
    url = signer.generate_presigned_url("get_object", {"Bucket": "staff", "Key": "pay/f"})
    assert requests.get(url, verify=server.verify, timeout=60).content == b"data"
    tenant.get("staff", "pay/f")
    assert records(tenant, "read") == [(FILE, "link of key:main"), (FILE, "key:main")]


def test_link_writes_are_not_the_creators_own(server, tenant, s3):
    put(tenant, "staff/pay/other")
    for method in "put", "delete":
        url = s3.generate_presigned_url(f"{method}_object", {"Bucket": "staff", "Key": "pay/f"})
        assert requests.request(method, url, verify=server.verify, timeout=60).ok
    assert records(tenant, "write") == [(FILE, "link of key:main")] * 2
    put(tenant, FILE)
    for route in "presign", "public-links":
        upload = tenant.native("POST", route, json={"path": FILE, "method": "upload"}).json()
        assert use(server, upload, "PUT", data=route).ok
    assert set(records(tenant, "write")) == {(FILE, "link of key:main")}
    changes = tenant.native("GET", f"history?path={FILE}&limit=3").json()["changes"]
    assert [change["actor"]["name"] for change in changes] == ["link of key:main"] * 2 + ["key:main"]
