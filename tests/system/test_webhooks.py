"""Webhook targets, event rules of both APIs, and what a receiver on loopback gets."""

import base64
import hashlib
import hmac
import json
import shutil
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import SimpleNamespace
from urllib.parse import unquote_plus

import pytest
import requests

from harness import Tenant, fails, unique
from servers import hay_binary
from test_access import arn, denied, grant, put_policy, statement
from test_lifecycle import wait_for
from test_undo import hay

ALL = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.paths.append(self.path)
        self.server.attempts.append((self.headers["webhook-id"], json.loads(body)["Records"]))
        status = self.server.answer()
        if status == 200:
            self.server.accepted.append((self.headers, body))
        self.send_response(status)
        self.send_header("Location", "/elsewhere")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


class Target(ThreadingHTTPServer):
    """A receiver, and its target for one tenant. `answer` returns the status of a request."""

    def __init__(self, tenant):
        super().__init__(("127.0.0.1", 0), Handler)
        self.tenant, self.name = tenant, unique("target")
        self.paths, self.accepted, self.answer = [], [], lambda: 200
        self.attempts = []
        self.url = f"http://127.0.0.1:{self.server_port}/private-path"
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        self.arn = self.set(url=self.url, tenants=[tenant.name])["arn"]

    def __exit__(self, *_):
        self.tenant.admin("DELETE", f"webhooks/targets/{self.name}")
        self.shutdown()
        self.server_close()

    def set(self, expect=None, **fields):
        return self.tenant.admin("PUT", f"webhooks/targets/{self.name}", json=fields, expect=expect).json()

    def state(self):
        targets = self.tenant.admin("GET", "webhooks/targets").json()["targets"]
        return next(target for target in targets if target["name"] == self.name)

    def warnings(self):
        warnings = self.tenant.admin("GET", "cluster/status").json()["warnings"]
        return " ".join(warning for warning in warnings if self.name in warning)

    def watch(self, path, key=None, expect=None, **fields):
        rule = {"name": self.name, "path": path, "target": self.name, **fields}
        return (key or self.tenant).native("PUT", "webhooks/rules", json=rule, expect=expect).text

    def records(self):
        """In the order of arrival, without repeats."""
        records = [record for _, body in self.accepted for record in json.loads(body)["Records"]]
        return list({json.dumps(record): record for record in records}.values())

    def events(self):
        return [f"{r['eventName']} {r['haystore']['path']}" for r in self.records()]

    def has_signed(self, headers, body):
        secret = self.tenant.admin("GET", f"webhooks/targets/{self.name}/secret").json()["secret"]
        signed = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + body
        digest = hmac.digest(base64.b64decode(secret.removeprefix("whsec_")), signed, "sha256")
        return headers["webhook-signature"] == "v1," + base64.b64encode(digest).decode()


@pytest.fixture
def target(tenant):
    with Target(tenant) as target:
        yield target


def configure(s3, bucket, *queues):
    configuration = {"QueueConfigurations": list(queues)}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration=configuration)


def queues(s3, bucket):
    return s3.get_bucket_notification_configuration(Bucket=bucket).get("QueueConfigurations", [])


def filters(*pairs):
    return {"Key": {"FilterRules": [{"Name": name, "Value": value} for name, value in pairs]}}


def put(key, *paths):
    for path in paths:
        key.file("PUT", path, data=b"" if path.endswith("/") else b"data")


def move(key, source, to, expect=None):
    key.native("POST", "rename", json={"from": source, "to": to}, expect=expect)


def test_bucket_events_have_s3s_format_and_a_signature(tenant, s3, bucket, target):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_object(Bucket=bucket, Key="in/before.jpg")
    queue = {"Id": "images", "QueueArn": target.arn, "Events": ALL}
    queue["Filter"] = filters(("prefix", "in/"), ("suffix", ".jpg"))
    configure(s3, bucket, queue)
    assert queues(s3, bucket) == [queue]
    for key in ("out/a.jpg", "in/a.txt"):
        s3.put_object(Bucket=bucket, Key=key)
    at = {"Bucket": bucket, "Key": 'in//../a b+%2F"},{<é>\\\n.jpg'}
    first = s3.put_object(**at, Body=b"12345")
    s3.copy_object(**at, CopySource=f"{bucket}/in/a.txt")
    upload = {**at, "UploadId": s3.create_multipart_upload(**at)["UploadId"]}
    part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
    joined = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
    marker = s3.delete_object(**at)
    s3.delete_object(**at, VersionId=first["VersionId"])
    names = ["Put", "Copy", "CompleteMultipartUpload", "DeleteMarkerCreated", "Delete"]
    wait_for(lambda: [record["eventName"].split(":")[1] for record in target.records()], names)
    record, objects = target.records()[0], [record["s3"]["object"] for record in target.records()]
    assert {unquote_plus(item["key"]) for item in objects} == {at["Key"]}
    assert [item.get("size") for item in objects] == [5, 0, 1, None, None]
    assert [f'"{objects[n]["eTag"]}"' for n in (0, 2)] == [first["ETag"], joined["ETag"]]
    assert [objects[n]["versionId"] for n in (0, 3, 4)] == [r["VersionId"] for r in (first, marker, first)]
    assert [item["sequencer"] for item in objects] == sorted({item["sequencer"] for item in objects})
    assert (record["s3"]["configurationId"], record["s3"]["bucket"]["name"]) == ("images", bucket)
    assert record["userIdentity"] == {"principalId": "key:main"}
    assert target.has_signed(*target.accepted[0])
    target.set(new_secret=True)
    assert not target.has_signed(*target.accepted[0])
    s3.put_object(**at)
    wait_for(lambda: target.has_signed(*target.accepted[-1]), True)


def test_rule_sees_renames_and_recursive_deletes_and_stays_at_its_path(tenant, target):
    put(tenant, "top/in/", "new/b")
    hay(tenant, "webhook", "rule", "set", "all", "/top/in", "--target", target.name)
    put(tenant, "top/in/a", "top/inner")
    move(tenant, "top/in/a", "top/in/c")
    move(tenant, "new/", "top/in/new/")
    hay(tenant, "rm", "-r", "--yes", "/top")
    put(tenant, "top/in/again")
    move(tenant, "top/", "old/")
    expected = [
        "ObjectCreated:Put /top/in/a",
        "ObjectRemoved:Delete /top/in/a",
        "ObjectCreated:Copy /top/in/c",
        "ObjectCreated:RenameDirectory /top/in/new/",
        "ObjectRemoved:Delete /top/in/new/b",
        "ObjectRemoved:Delete /top/in/c",
        "ObjectCreated:Put /top/in/again",
        "ObjectRemoved:RenameDirectory /top/in/",
    ]
    wait_for(target.events, expected)
    directory = target.records()[3]["s3"]["object"]
    assert (directory["size"], directory["eTag"]) == (0, hashlib.md5(b"").hexdigest())
    assert len({record["haystore"]["eventId"] for record in target.records()}) == len(expected)
    for flags, code in ((["--dry-run"], 0), ([], 0), ([], 3)):
        hay(tenant, "webhook", "rule", "delete", "all", "/top/in", *flags, expect=code)
    wait_for(lambda: target.state()["used_by"], 0)


def test_failing_target_is_reported_and_gets_the_events_of_a_deleted_bucket(
    server, tenant, s3, bucket, target
):
    target.answer = lambda: 307
    configure(s3, bucket, {"QueueArn": f"arn:minio:sqs::{target.name}:webhook", "Events": ALL})
    move(tenant, f"{bucket}/", "renamed/", expect=412)
    put(tenant, f"{bucket}/a")
    hay(tenant, "rm", "-r", "--yes", f"/{bucket}")
    put(tenant, f"{bucket}/unwatched")
    assert queues(s3, bucket) == []
    wait_for(lambda: "redirects are not followed" in target.warnings(), True)
    assert target.state()["waiting_since"]
    target.answer = lambda: 200
    wait_for(lambda: target.state()["used_by"], 0)
    assert target.events() == [f"ObjectCreated:Put /{bucket}/a", f"ObjectRemoved:Delete /{bucket}/a"]
    assert (set(target.paths), target.warnings()) == ({"/private-path"}, "")
    assert "private-path" not in server.logs()


def test_hanging_target_does_not_delay_one_that_accepts_every_other_request(tenant, target):
    with Target(tenant) as hanging:
        release = threading.Event()
        hanging.answer = lambda: release.wait() and 200
        target.answer = lambda: 200 if len(target.paths) % 2 else 429
        hanging.watch("/")
        target.watch("/")
        put(tenant, "a")
        wait_for(lambda: bool(hanging.paths), True)
        move(tenant, "a", "b")
        expected = ["ObjectCreated:Put /a", "ObjectRemoved:Delete /a", "ObjectCreated:Copy /b"]
        wait_for(target.events, expected)
        release.set()
        wait_for(hanging.events, expected)


def test_bad_targets_and_rules_are_refused(server, tenant, s3, bucket, target):
    for fields, reason in [
        ({"url": target.url.replace("http", "ftp")}, "invalid"),
        ({"url": target.url.replace("//", "//user:word@")}, "credentials"),
        ({"batch_events": 0}, "1 to 100"),
        ({"tenants": [], "all_tenants": True}, "either"),
    ]:
        assert reason in json.dumps(target.set(400, **fields))
    tenant.admin("PUT", "webhooks/targets/for-nobody", json={"url": target.url}, expect=400)
    tenant.native("PUT", "webhooks/targets/own", json={"url": target.url, "all_tenants": True}, expect=403)
    tenant.native("DELETE", f"webhooks/targets/{target.name}", expect=403)
    assert "does not exist" in target.watch("/", expect=400, target="unknown")
    target.watch("/missing", expect=404)
    for key in (tenant.new_user(), tenant.new_key(access="read")):
        target.watch("/", key, expect=403)
    other = Tenant(server)
    assert "not open to this tenant" in target.watch("/", other, expect=400)
    tenant.native(
        "POST",
        "permissions",
        json={"path": f"/{bucket}/", "to": f"tenant:{other.name}", "permission": "editor"},
    )
    target.watch(f"/tenant:{tenant.name}/{bucket}", other, expect=404)
    good = {"Id": "a", "QueueArn": target.arn, "Events": ALL}
    configure(s3, bucket, good)
    for bad in (
        {"Id": "a"},
        {"QueueArn": "arn:aws:sqs:::unknown"},
        {"QueueArn": target.url},
        {"Events": ["s3:ObjectAccessed:*"]},
        {"Events": []},
        {"Filter": filters(("prefix", "a"), ("prefix", "b"))},
        {"Filter": filters(("prefix", "a" * 40_000))},
    ):
        with fails("InvalidArgument", 400):
            configure(s3, bucket, good, good | {"Id": "b"} | bad)
    assert queues(s3, bucket) == [good]
    assert "has rules" in json.dumps(target.set(400, tenants=[other.name]))


def test_rules_end_with_their_tenant_or_target(server, tenant, s3, bucket, target):
    other, space = Tenant(server), unique("space")
    tenant.native(
        "POST", "namespaces", json={"path": f"/shared/{space}", "members": [f"tenant:{other.name}"]}
    )
    other.native("POST", f"namespaces/{space}/join")
    target.watch(f"/shared/{space}", expect=400)
    target.set(tenants=[tenant.name, other.name, f"shared/{space}"])
    target.watch(f"/shared/{space}", other, expect=404)
    hay(tenant, "webhook", "rule", "set", "all", f"/shared/{space}", "--target", target.name)
    target.watch("/", other)
    configure(s3, bucket, {"QueueArn": target.arn, "Events": ALL})
    put(tenant, f"shared/{space}/a")
    wait_for(target.events, [f"ObjectCreated:Put /shared/{space}/a"])
    assert target.records()[0]["s3"]["bucket"]["name"] == f"shared--{space}"
    assert target.records()[0]["userIdentity"] == {"principalId": f"tenant:{tenant.name}"}
    tenant.admin("DELETE", f"tenants/{other.name}")
    wait_for(lambda: target.state()["used_by"], 2)
    hay(
        SimpleNamespace(server=server, token=server.admin_token),
        "webhook",
        "target",
        "delete",
        target.name,
        "--yes",
    )
    assert tenant.native("GET", "webhooks/rules").json() == {"rules": [], "targets": []}


def test_expired_changes_are_reported_to_the_receiver_and_the_administrator(new_server):
    flags = ["--changes-retention", "1ms"]
    with new_server(filer_flags=flags, postgres=False) as server, Target(Tenant(server)) as target:
        target.answer = lambda: 500
        target.watch("/")
        put(target.tenant, "a", "b")
        # A filer expires changes when it starts, and otherwise only every ten seconds.
        server.kill()
        server.restart()
        wait_for(lambda: target.state()["lost_changes"], 2)
        headers = {"Authorization": f"Bearer {server.admin_token}"}

        def metrics():
            return requests.get(f"{server.native_url}/metrics", headers=headers, verify=server.verify).text

        wait_for(lambda: "\nhay_filer_webhook_targets_failing 1" in metrics(), True)
        target.answer = lambda: 200
        wait_for(lambda: target.state()["problem"], None)
        assert target.events() == ["Haystore:EventsLost /"]
        assert "expired from the feed (2)" in target.warnings()
        assert target.set(resume=True)["lost_changes"] == 0


def test_restored_store_delivers_nothing_until_it_is_resumed(new_server, tmp_path):
    flags = ["--offsite-url", f"file://{tmp_path}", "--offsite-every", "100ms"]
    with new_server(filer_flags=flags, postgres=False) as server, Target(Tenant(server)) as target:
        tenant, data = target.tenant, server.directory / "data"
        target.watch("/")
        put(tenant, "a")
        wait_for(target.events, ["ObjectCreated:Put /a"])
        now_ms = time.time() * 1000
        wait_for(
            lambda: (tenant.admin("GET", "cluster/status").json()["offsite"]["point_ms"] or 0) > now_ms, True
        )
        server.kill()
        lost = shutil.move(data, server.directory / "lost")
        restore = ["--from", flags[1], "--cluster-key", lost / "cluster.key", "--dir", data]
        server.group.run("restore", [hay_binary(), "offsite", "restore", *restore])
        server.restart()
        with Target(tenant) as later:
            later.watch("/")
            put(tenant, "b")
            wait_for(later.events, ["ObjectCreated:Put /b"])
        assert "is paused" in target.warnings()
        assert target.events() == ["ObjectCreated:Put /a"]
        target.set(resume=True)
        wait_for(lambda: target.events()[-1], "ObjectCreated:Put /b")
        assert target.has_signed(*target.accepted[0])


def test_form_upload_and_native_delete_name_their_operations(server, tenant, s3, bucket, target):
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    configure(s3, bucket, {"QueueArn": target.arn, "Events": ALL})
    form = s3.generate_presigned_post(bucket, "d/f")
    assert requests.post(form["url"], form["fields"], files={"file": "x"}, verify=server.verify).ok
    tenant.file("DELETE", f"{bucket}/d/", params={"recursive": "true"})
    names = ["Post", "DeleteMarkerCreated"]
    wait_for(lambda: [record["eventName"].split(":")[1] for record in target.records()], names)
    [marker] = s3.list_object_versions(Bucket=bucket)["DeleteMarkers"]
    assert target.records()[1]["s3"]["object"]["versionId"] == marker["VersionId"]


def failing_rules(tenant, path="/"):
    rules = tenant.native("GET", "webhooks/rules", params={"path": path}).json()["rules"]
    return {rule["name"]: rule["failing"] for rule in rules}


def notified_rules(target, path):
    """Writes a file, and returns the rules that report it. The rule `witness` shows when delivery is over."""

    def rules_of(path):
        return {r["s3"]["configurationId"] for r in target.records() if r["haystore"]["path"] == f"/{path}"}

    put(target.tenant, path, f"{path}.end")
    wait_for(lambda: "witness" in rules_of(f"{path}.end"), True)
    return rules_of(path) - {"witness"}


@pytest.mark.parametrize("api", ["native", "s3"])
def test_rule_sends_nothing_while_its_owner_lacks_access(tenant, bucket, target, api):
    def manage(method, path, **options):
        tenant.admin(method, path, params={"tenant": tenant.name}, **options)

    def expect(is_sent):
        assert notified_rules(target, f"{bucket}/{unique('f')}") == ({"own"} if is_sent else set())
        assert failing_rules(tenant) == {"witness": False, "own": not is_sent}

    owner, key = tenant.new_user("manager"), tenant.new_key()
    # This rule belongs to the tenant, and outlives the key.
    target.watch("/", key, name="witness")
    manage("DELETE", f"keys/{key.name}")
    if api == "native":
        target.watch(bucket, owner, name="own")
    else:
        configure(owner.s3, bucket, {"Id": "own", "QueueArn": target.arn, "Events": ALL})
    manage("POST", f"users/{owner.user}/disable")
    expect(is_sent=False)
    manage("POST", f"users/{owner.user}/enable")
    expect(is_sent=True)
    manage("PUT", f"users/{owner.user}", json={"role": "member"})
    expect(is_sent=False)
    grant(tenant, bucket, owner, "viewer")
    expect(is_sent=True)
    manage("DELETE", f"users/{owner.user}")
    tenant.admin("POST", "users", json={"tenant": tenant.name, "name": owner.user, "role": "manager"})
    expect(is_sent=False)


def test_removal_from_a_namespace_deletes_the_tenants_rules(server, tenant, target):
    other, space = Tenant(server), unique("space")
    root, member = f"shared/{space}", f"tenant:{other.name}"
    tenant.native("POST", "namespaces", json={"path": root})
    tenant.native("POST", f"namespaces/{space}/members", json={"tenant": member, "permission": "owner"})
    other.native("POST", f"namespaces/{space}/join")
    target.set(tenants=[root])
    target.watch(root, name="witness")
    target.watch(root, other, name="other")
    assert notified_rules(target, f"{root}/before") == {"other"}
    tenant.native("DELETE", f"namespaces/{space}/members", params={"member": member})
    assert notified_rules(target, f"{root}/after") == set()
    assert failing_rules(tenant, root) == {"witness": False}


def test_denial_of_notifications_binds_the_native_api(tenant, s3, bucket, target):
    manager = tenant.new_user("manager")
    put(tenant, f"{bucket}/inner/", "other/")
    put_policy(s3, bucket, statement("Deny", arn(tenant, manager), "s3:PutBucketNotification", bucket))
    target.watch(bucket, name="kept")
    with denied():
        configure(manager.s3, bucket)
    for path in (bucket, f"{bucket}/inner", "/"):
        target.watch(path, manager, expect=403)
    hay(manager, "webhook", "rule", "delete", "kept", f"/{bucket}", expect=4)
    target.watch("other", manager, name="allowed")
    assert set(failing_rules(tenant)) == {"kept", "allowed"}


def test_s3_filters_match_encoded_or_literally_and_native_ones_only_literally(s3, bucket, target):
    queue = {"Id": "s3", "QueueArn": target.arn, "Events": ALL}
    queue["Filter"] = filters(("prefix", "a+b%3D1/"), ("suffix", "%C3%A9"))
    configure(s3, bucket, queue)
    assert queues(s3, bucket) == [queue]
    target.watch(bucket, name="native", prefix="a+b%3D1/")
    target.watch("/", name="witness")
    for key, rules in ("a b=1/é", {"s3"}), ("a+b%3D1/%C3%A9", {"s3", "native"}), ("a b=1/e", set()):
        assert notified_rules(target, f"{bucket}/{key}") == rules


def test_repeated_delivery_has_the_same_ids_although_its_body_differs(tenant, target):
    user = tenant.new_user("manager")
    target.answer = lambda: 500
    target.watch("/")
    put(user, "a")
    wait_for(lambda: bool(target.attempts), True)
    tenant.admin("DELETE", f"users/{user.user}", params={"tenant": tenant.name})
    first_id, [first] = target.attempts[0]
    target.answer = lambda: 500 if target.attempts[-1][1] == [first] else 200
    wait_for(target.events, ["ObjectCreated:Put /a"])
    repeat_id, [repeat] = target.attempts[-1]
    assert (repeat_id, repeat["haystore"]["eventId"]) == (first_id, first["haystore"]["eventId"])
    put(tenant, "a")
    wait_for(lambda: len(target.records()), 2)
    next_id, [following] = target.attempts[-1]
    assert next_id != first_id and following["haystore"]["eventId"] != first["haystore"]["eventId"]
