"""Uses the client that test_generated_client.py has generated, in the generator's own environment."""

import base64
import io
import json
import os
import re
import tarfile
from pathlib import Path

import openapi_client as api

client = api.ApiClient(api.Configuration(host=os.environ["HAY_SERVER"], access_token=os.environ["HAY_TOKEN"]))
files, uploads, sharing = api.FilesApi(client), api.UploadsApi(client), api.SharingApi(client)
CHUNK_BYTES = 256 << 10
DATA = os.urandom(CHUNK_BYTES + 10)


def check_files():
    path = "docs/a ü%.bin"
    assert files.write_file(path, DATA, _content_type="image/png").content_type == "image/png"
    assert files.read_file(path) == files.stream_file(path) == DATA
    assert files.read_file(path, range="bytes=1-3") == DATA[1:4]
    assert files.read_batch(api.BatchReadRequest(paths=[path])).partition(b"\n")[2] == DATA
    files.change_file(path, b"end", append=True)
    with tarfile.open(fileobj=io.BytesIO(files.archive_directory(api.Archiving(path="docs")))) as archive:
        assert archive.extractfile("a ü%.bin").read() == DATA + b"end"
    try:
        files.read_file("absent")
    except api.ApiException as error:
        assert error.data.error.code == "not_found"
    else:
        raise AssertionError("an absent file was read")


def check_uploads():
    new = api.NewUpload(path="numbered", total_size=len(DATA), chunk_size=CHUNK_BYTES)
    upload = uploads.begin_upload(new).upload_id
    uploads.write_chunk(upload, 1, DATA[CHUNK_BYTES:])
    uploads.write_chunk(upload, 0, DATA[:CHUNK_BYTES])
    assert uploads.get_upload(upload).received == [[0, 1]]
    page = uploads.list_chunks(upload, after=uploads.list_chunks(upload, limit=1).next)
    assert [chunk.number for chunk in page.chunks] == [1]
    uploads.complete_upload(upload)
    assert files.read_file("numbered") == DATA

    metadata = "path " + base64.b64encode(b"tus").decode()
    created = uploads.tus_create_with_http_info(
        tus_resumable="1.0.0", body=b"ab", upload_length=4, upload_metadata=metadata
    )
    upload = created.headers["location"].rpartition("/")[2]
    uploads.tus_append(upload, tus_resumable="1.0.0", upload_offset=2, body=b"cd")
    assert files.read_file("tus") == b"abcd"


def check_sharing():
    for name in ("acme", "globex"):
        api.TenantsAndKeysApi(client).create_tenant(api.NewTenant(name=name))
    members = ["tenant:acme", api.NewNamespaceMember(tenant="tenant:globex", permission="editor")]
    namespace = sharing.create_namespace(api.NewNamespace(path="/shared/lab", members=members))
    permissions = {member.tenant: member.permission for member in namespace.members}
    assert (permissions["tenant:acme"], permissions["tenant:globex"]) == ("viewer", "editor")
    share = sharing.create_share(api.NewShare(path="/docs/", expires_at="2999-01-01"))
    sharing.revoke_share(share.id)
    sharing.create_share(api.NewShare(path="/docs/"))


def check_history_and_auditing():
    assert [change.change for change in files.get_history(path="numbered").changes] == ["created"]
    assert api.AuditLogApi(client).enable_auditing("docs").directories[0].path == "/docs/"


def trash_address():
    undo = api.UndoApi(client)
    undo.set_trash(api.SetTrashRequest(period_s=3600))
    files.write_file("tus", b"replaced")
    return undo.list_trash().items[0].address


def check_healing_without_offsite_copy():
    try:
        api.ClusterApi(client).get_offsite_healing()
    except api.ApiException as error:
        assert error.data.error.code == "precondition_failed"
    else:
        raise AssertionError("a store without an off-site copy reported a healing")


def check_every_get():
    """Calls each GET whose required parameters have a sample. The client validates the response."""
    samples = {
        "path": "numbered",
        "tenant": "acme",
        "volume": api.ClusterApi(client).list_volumes().volumes[0].id,
    }
    groups = [group(client) for name, group in vars(api).items() if name.endswith("Api")]
    paths = json.loads(Path("openapi.json").read_text())["paths"]
    for operation in (methods["get"] for methods in paths.values() if "get" in methods):
        name = re.sub("([A-Z])", r"_\1", operation["operationId"]).lower()
        arguments = {p["name"]: samples.get(p["name"]) for p in operation["parameters"] if p["required"]}
        if name in ("list_directory", "list_lost_files", "get_directory_quota", "get_directory_tiers"):
            arguments["path"] = "docs/"
        if name == "list_former_grants":
            arguments["path"] = trash_address()
        # Only a sealed volume can be compared, and healing needs an off-site copy.
        if None not in arguments.values() and name not in ("compare_volume", "get_offsite_healing"):
            (call,) = (getattr(group, name) for group in groups if hasattr(group, name))
            assert call(**arguments) is not None, name


check_files()
check_uploads()
check_sharing()
check_history_and_auditing()
check_healing_without_offsite_copy()
check_every_get()
