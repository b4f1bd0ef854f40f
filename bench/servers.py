"""How each system is configured and started. All use the loopback device, and none reports to its maker."""

import json
import re
import secrets
import shutil
import signal
import socket
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from . import commands, garage, relay
from .client import Endpoint, send
from .errors import BenchError
from .network import MINIO_HOST
from .processes import Group, free_address, free_port
from .rows import (
    CODED_SERVERS,
    LOST_SERVERS,
    MACHINES,
    MINIO_MACHINES_PARITY,
    MORE_MACHINES,
    SERVER_DISTANCE_MS,
)

# The number of volumes that SeaweedFS creates at a time.
SEAWEEDFS_FIRST_VOLUMES = 7
# SeaweedFS reads another server's shard only if its gRPC port is this far above its HTTP port.
SEAWEEDFS_GRPC_OFFSET = 10_000
# The filer writes its change log to volumes. At the default size, too few would fit on a small disk.
SEAWEEDFS_SERVER_FLAGS = (
    "-filer -master.telemetry=false -master.volumeSizeLimitMB=1024 -volume.max=100 -volume.preStopSeconds=0"
)
# `hay server --peers` derives this many consecutive ports from its address.
HAYSTORE_MACHINE_PORTS = 7

NGINX_CONFIGURATION = """
daemon off;
worker_processes auto;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    sendfile on;
    tcp_nopush on;
    keepalive_requests 1000000000;
    client_body_temp_path temp;
    fastcgi_temp_path temp;
    proxy_temp_path temp;
    scgi_temp_path temp;
    uwsgi_temp_path temp;
    server {{
        listen {address} reuseport;
        root files;
        dav_methods PUT;
        create_full_put_path on;
    }}
}}
"""


def postgres_programs() -> Path:
    """The directory of the newest PostgreSQL in Debian's layout, or else of the one on the PATH."""
    found = [initdb.parent for initdb in Path("/usr/lib/postgresql").glob("*/bin/initdb")]
    if not found and (on_path := shutil.which("initdb")):
        return Path(on_path).parent
    if not found:
        raise BenchError("PostgreSQL is not installed; run `make bench`, which installs it")
    return max(found, key=lambda programs: float(programs.parent.name))


def haystore(group: Group, hay: Path) -> Endpoint:
    return _standalone(group, hay, [], {})


def start_postgres(group: Group) -> str:
    """Returns the URL of a new database."""
    programs, port = postgres_programs(), free_port()
    data = group.unprivileged_directory("postgres")
    group.run(
        "initdb",
        [programs / "initdb", "--no-sync", "--auth=trust", "--username=postgres", "--encoding=UTF8", data],
        unprivileged=True,
    )
    command = [programs / "postgres", "-D", data, "-h", "127.0.0.1", "-p", port, "-k", "", "-N", 300]
    group.start("postgres", command, unprivileged=True, stop_signal=signal.SIGQUIT)
    group.wait_for(
        lambda: group.run(
            "pg_isready", [programs / "pg_isready", "-h", "127.0.0.1", "-p", port, "-U", "postgres"]
        )
    )
    return f"postgres://postgres@127.0.0.1:{port}/postgres?sslmode=disable"


def haystore_postgres(group: Group, hay: Path) -> Endpoint:
    url = start_postgres(group)
    return _standalone(group, hay, ["--path-index-mode", "postgres"], {"HAY_POSTGRES_URL": url})


def haystore_s3(
    group: Group, hay: Path, flags: Sequence[str] = (), environment: dict[str, str] | None = None
) -> Endpoint:
    address = free_address()
    native = _standalone(group, hay, ["--s3", address, *flags], environment or {})
    group.addresses["hay"] = native.address
    return _haystore_bucket(group, native, address)


def _haystore_bucket(group: Group, native: Endpoint, address: str) -> Endpoint:
    """Creates a key and the bucket, for the S3 API at `address`."""
    headers = {"Authorization": native.authorization, "Content-Type": "application/json"}
    key = json.loads(
        send(native.address, "POST", "/api/nfs/keys", b'{"name": "bench", "access": "write"}', headers)
    )
    return _s3_endpoint(group, address, (key["access_key_id"], key["token"]))


def second_tenant(group: Group, first: Endpoint) -> Endpoint:
    """Adds a tenant to a system with an S3 API. The peers have no tenants, and get a second bucket."""
    name, key = "second", first.s3_key
    assert key
    if address := group.addresses.get("hay"):
        authorization = haystore_endpoint(group, address).authorization
        headers = {"Authorization": authorization, "Content-Type": "application/json"}
        send(address, "POST", "/api/nfs/tenants", json.dumps({"name": name}).encode(), headers)
        body = json.dumps({"name": "bench", "access": "write", "tenant": name}).encode()
        created = json.loads(send(address, "POST", "/api/nfs/keys", body, headers))
        key = created["access_key_id"], created["token"]
    return _s3_endpoint(group, first.address, key, name)


def _s3_endpoint(group: Group, address: str, key: tuple[str, str], bucket: str = "bench") -> Endpoint:
    """Creates the bucket."""
    endpoint = Endpoint(address, f"/{bucket}", s3_key=key)

    def create() -> None:
        try:
            endpoint.send("PUT", "", b"")
        except BenchError as error:
            # A cluster that is still starting can create the bucket and yet answer with an error.
            if "BucketAlreadyOwnedByYou" not in str(error):
                raise

    group.wait_for(create)
    return endpoint


def haystore_cluster(
    group: Group,
    hay: Path,
    has_read_cache: bool = False,
    is_coded: bool = False,
    has_tls: bool = True,
    is_encrypted: bool = False,
    is_delayed: bool = False,
) -> Endpoint:
    """A master, the volume servers, a filer and a gateway."""
    group.run("new-key", [hay, "cluster", "new-key", "cluster.key"])
    master, filer, gateway = free_address(), free_address(), free_address()

    def start(role: str, name: str, flags: str) -> None:
        command = [hay, role, *flags.split(), "--cluster-key", "cluster.key"]
        command += [] if has_tls else ["--internal-tls", "off"]
        # A baseline may not know the flag.
        environment = {"HAY_READ_CACHE_MB": "0"} if role == "gateway" and not has_read_cache else {}
        group.start(name, command, environment=environment)

    def advertised(address: str) -> str:
        return relay.delay(group, address, SERVER_DISTANCE_MS).address if is_delayed else address

    erasure = f"--erasure {CODED_SERVERS - LOST_SERVERS}+{LOST_SERVERS}"
    # Coding is not throttled, and nothing takes reads away from the shards or replaces the lost ones.
    coding = f"{erasure} --move-rate 64GiB --promote-reads 0 --heal-after off --balance off"
    # On a nearly full disk, the policy would code the volumes before their slice.
    coding += " --pressure-percent 99 --relief-percent 98"
    start("master", "master", f"--dir master --listen {master} --replicas 2 {coding if is_coded else ''}")
    for n in range(CODED_SERVERS if is_coded else 3):
        name = f"volume-server-{n}"
        address = free_address()
        flags = f"--dir {name} --listen {address} --advertise {advertised(address)}"
        flags += f" --masters {master} --rack rack-{n}"
        if is_coded:
            group.addresses[name] = free_address()
            flags += f" {erasure} --host host-{n} --operations {group.addresses[name]}"
        start("volume-server", name, flags)
    filer_address = advertised(filer)
    flags = f"--dir filer --listen {filer} --masters {master} --peers {filer_address}"
    start("filer", "filer", f"{flags} --advertise {filer_address} --gateway http://{gateway}")
    flags = f"--http {gateway} --masters {master} --filers {filer_address} --spill-dir gateway"
    if is_encrypted:
        group.run("new-master-key", [hay, "encryption", "new-master-key", "master.key"])
        flags += " --master-key-file master.key"
    start("gateway", "gateway", flags)
    endpoint = haystore_endpoint(group, gateway)
    if is_encrypted:
        commands.run([hay, "encryption", "set", "/", "content"], endpoint, group.directory)
    return endpoint


def _machine_hosts(machines: int) -> list[str]:
    return [f"127.0.0.{n + 1}" for n in range(machines)]


def haystore_machines(group: Group, hay: Path, machines: int) -> Endpoint:
    flags = "--replicas 2 --internal-tls required --read-cache-mb 0"
    return _haystore_peers(group, hay, [flags] * machines)


def haystore_s3_machines(group: Group, hay: Path) -> Endpoint:
    addresses = [free_address(host) for host in _machine_hosts(MACHINES)]
    native = _haystore_peers(group, hay, [f"--s3 {address}" for address in addresses])
    return replace(_haystore_bucket(group, native, addresses[0]), other_addresses=tuple(addresses[1:]))


def _haystore_peers(group: Group, hay: Path, flags_by_machine: list[str]) -> Endpoint:
    """One process for each machine. Those beyond the first three run only a volume server and a gateway."""
    group.run("new-key", [hay, "cluster", "new-key", "cluster.key"])
    hosts = _machine_hosts(len(flags_by_machine))
    addresses = [free_address(host, HAYSTORE_MACHINE_PORTS) for host in hosts]
    gateways = [free_address(host) for host in hosts]
    for n, host in enumerate(hosts):
        name = f"machine-{n}"
        group.addresses[name] = free_address(host)
        flags = f"--dir {name} --peers {','.join(addresses[:MACHINES])} --advertise {addresses[n]}"
        flags += f" --http {gateways[n]} --operations {group.addresses[name]} --cluster-key cluster.key"
        group.start(name, [hay, "server", *flags.split(), *flags_by_machine[n].split()])
    for operations in group.addresses.values():
        group.wait_for(partial(send, operations, "GET", "/readyz"))
    return replace(haystore_endpoint(group, gateways[0]), other_addresses=tuple(gateways[1:]))


def _standalone(group: Group, hay: Path, flags: list[str], environment: dict[str, str]) -> Endpoint:
    address = free_address()
    group.start("hay", [hay, "server", "--dir", "data", "--http", address, *flags], environment=environment)
    return haystore_endpoint(group, address)


def haystore_endpoint(group: Group, address: str) -> Endpoint:
    def token() -> str:
        send(address, "GET", "/readyz")
        for file in group.directory.glob("*/credentials.toml"):
            if match := re.search(r'^token *= *"(.+)"', file.read_text(), re.MULTILINE):
                return match[1]
        raise BenchError("the server has written no credentials.toml")

    return Endpoint(address, "/api/nfs/files", f"Bearer {group.wait_for(token)}")


def _configure_seaweedfs_s3(group: Group) -> tuple[str, str]:
    """Writes s3.json, and returns its key."""
    key = "bench", secrets.token_hex(16)
    credentials = [{"accessKey": key[0], "secretKey": key[1]}]
    identity = {"name": "bench", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}
    (group.directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    return key


def seaweedfs_s3(group: Group, weed: Path) -> Endpoint:
    port, grpc_port, key = free_port(), free_port(), _configure_seaweedfs_s3(group)
    flags = f"-s3 -s3.config=s3.json -s3.port={port} -s3.port.grpc={grpc_port} -s3.port.iceberg=0"
    group.outside_files.append(Path(f"/tmp/seaweedfs-s3-grpc-{grpc_port}.sock"))
    seaweedfs(group, weed, f"{flags} -s3.localSocket=s3.sock")
    return _s3_endpoint(group, f"127.0.0.1:{port}", key)


def seaweedfs_public(group: Group, weed: Path) -> Endpoint:
    """The volume server advertises a public address, at which the caller starts a relay."""
    address = group.addresses["volume-public"] = free_address()
    return seaweedfs(group, weed, f"-volume.publicUrl={address}")


def seaweedfs(group: Group, weed: Path, more_flags: str = "") -> Endpoint:
    ports = {
        f"{role}.port{kind}": free_port() for role in ("master", "volume", "filer") for kind in ("", ".grpc")
    }
    (group.directory / "data").mkdir()
    flags = f"{SEAWEEDFS_SERVER_FLAGS} -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.peers=none"
    flags += f" -filer.saveToFilerLimit=8192 -filer.localSocket=filer.sock {more_flags}"
    for role in ("master", "volume", "filer"):
        group.outside_files.append(Path(f"/tmp/seaweedfs-{role}-grpc-{ports[f'{role}.port.grpc']}.sock"))
    group.start(
        "weed", [weed, "server", *flags.split(), *(f"-{name}={port}" for name, port in ports.items())]
    )
    _create_seaweedfs_volumes(group, f"127.0.0.1:{ports['master.port']}")
    group.addresses["filer"] = f"127.0.0.1:{ports['filer.port']}.{ports['filer.port.grpc']}"
    group.addresses["filer-grpc"] = f"127.0.0.1:{ports['filer.port.grpc']}"
    group.addresses["volume"] = f"127.0.0.1:{ports['volume.port']}"
    return Endpoint(f"127.0.0.1:{ports['filer.port']}", "/bench", sync_query="?fsync=true")


def _create_seaweedfs_volumes(group: Group, master: str) -> None:
    """The first assignment creates the volumes. That takes ten seconds, during which concurrent writes fail."""

    def require_volumes() -> None:
        layouts = json.loads(send(master, "GET", "/dir/status"))["Topology"]["Layouts"] or []
        if sum(len(layout["writables"] or []) for layout in layouts) < SEAWEEDFS_FIRST_VOLUMES:
            raise BenchError("SeaweedFS has not created its volumes")

    group.wait_for(lambda: send(master, "GET", "/dir/assign"))
    group.wait_for(require_volumes)


def seaweedfs_cluster(group: Group, weed: Path, is_coded: bool = False) -> Endpoint:
    """A master, the volume servers and a filer, with two replicas."""
    # At the default level, a volume server logs every read from another server's shard.
    logging = ["-logtostderr", "-v=-1"] if is_coded else []
    # Spread over several volumes, the small files would reach only the first shards of each.
    environment = {"WEED_MASTER_VOLUME_GROWTH_COPY_2": "1"} if is_coded else {}

    def start(role: str, name: str, flags: str) -> str:
        grpc_port = free_port(also_below=SEAWEEDFS_GRPC_OFFSET)
        port = grpc_port - SEAWEEDFS_GRPC_OFFSET
        (group.directory / name).mkdir()
        group.outside_files.append(Path(f"/tmp/seaweedfs-{role}-grpc-{grpc_port}.sock"))
        flags += f" -ip=127.0.0.1 -ip.bind=127.0.0.1 -port={port} -port.grpc={grpc_port}"
        group.start(name, [weed, *logging, role, *flags.split()], environment=environment)
        return f"127.0.0.1:{port}.{grpc_port}"

    flags = "-mdir=master -telemetry=false -peers=none -volumeSizeLimitMB=1024 -defaultReplication=001"
    master = group.addresses["master"] = start("master", "master", flags)
    for n in range(CODED_SERVERS if is_coded else 3):
        start("volume", f"volume-{n}", f"-dir=volume-{n} -max=100 -master={master}")
    flags = f"-defaultStoreDir=filer -localSocket=filer.sock -master={master}"
    filer = start("filer", "filer", f"{flags} -collection=bench" if is_coded else flags)
    return Endpoint(filer.rpartition(".")[0], "/bench", sync_query="?fsync=true")


def seaweedfs_machines(group: Group, weed: Path) -> Endpoint:
    """One `weed server` for each machine, with its S3 gateway."""
    hosts = _machine_hosts(MACHINES)

    def ports(host: str) -> dict[str, int]:
        roles = "master", "volume", "filer", "s3"
        return {role: free_port(SEAWEEDFS_GRPC_OFFSET, host=host) - SEAWEEDFS_GRPC_OFFSET for role in roles}

    machines = {host: ports(host) for host in hosts}
    masters = [f"{host}:{machines[host]['master']}" for host in hosts]
    key = _configure_seaweedfs_s3(group)
    for n, host in enumerate(hosts):
        name = f"machine-{n}"
        (group.directory / name).mkdir()
        flags = f"{SEAWEEDFS_SERVER_FLAGS} -dir={name} -ip={host} -ip.bind={host}"
        flags += f" -master.peers={','.join(masters)}"
        flags += f" -filer.localSocket={name}/filer.sock"
        flags += f" -s3 -s3.config=s3.json -s3.port.iceberg=0 -s3.localSocket={name}/s3.sock"
        for role, port in machines[host].items():
            flags += f" -{role}.port={port}"
            group.outside_files.append(
                Path(f"/tmp/seaweedfs-{role}-grpc-{port + SEAWEEDFS_GRPC_OFFSET}.sock")
            )
        group.start(name, [weed, "server", *flags.split()])

    def require_volume_servers() -> None:
        if send(masters[0], "GET", "/dir/status").count(b'"PublicUrl"') != MACHINES:
            raise BenchError("not all volume servers have joined")

    # Volumes that were created earlier would leave out a machine.
    group.wait_for(require_volume_servers)
    _create_seaweedfs_volumes(group, masters[0])
    first, *others = (f"{host}:{machines[host]['s3']}" for host in hosts)
    return replace(_s3_endpoint(group, first, key), other_addresses=tuple(others))


def minio_s3(group: Group, program: Path, nodes: int = 1, parity: int = LOST_SERVERS) -> Endpoint:
    """Each node has one drive. Four nodes use erasure coding that stores twice the data, like two replicas."""
    host = MINIO_HOST if nodes > 1 else "127.0.0.1"
    addresses, user, password = (
        [f"{host}:{free_port()}" for _ in range(nodes)],
        "bench",
        secrets.token_hex(16),
    )
    environment = {"MINIO_ROOT_USER": user, "MINIO_ROOT_PASSWORD": password}
    environment |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off"}
    drives = [f"{group.directory}/data"]
    if nodes > 1:
        drives = [f"http://{address}{group.directory}/data-{n}" for n, address in enumerate(addresses)]
        # A distributed MinIO otherwise refuses drives on the root file system.
        environment["MINIO_CI_CD"] = "on"
        environment["MINIO_STORAGE_CLASS_STANDARD"] = f"EC:{parity}"
    for n, address in enumerate(addresses):
        command = [program, "server", "--quiet", "--address", address, *drives]
        group.start(f"minio-{n}", command, environment=environment)
        group.addresses[f"minio-{n}"] = address
    return _s3_endpoint(group, addresses[0], (user, password))


def minio(group: Group, program: Path, nodes: int) -> Endpoint:
    """MinIO for unsigned requests."""
    signed = minio_s3(group, program, nodes)
    statement = {
        "Effect": "Allow",
        "Principal": {"AWS": ["*"]},
        "Action": ["s3:GetObject", "s3:PutObject"],
        "Resource": ["arn:aws:s3:::bench/*"],
    }
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]}).encode()
    group.wait_for(lambda: signed.send("PUT", "?policy=", policy))
    return Endpoint(signed.address, signed.prefix)


def minio_machines(group: Group, program: Path) -> Endpoint:
    endpoint = minio_s3(group, program, MACHINES, MINIO_MACHINES_PARITY)
    # A node that has not yet connected to all drives would write fewer shards.
    for address in group.addresses.values():
        group.wait_for(partial(send, address, "GET", "/minio/health/cluster?maintenance=true"))
    return replace(endpoint, other_addresses=tuple(group.addresses.values())[1:])


def nginx(group: Group, program: Path) -> Endpoint:
    address, prefix = free_address(), group.unprivileged_directory("nginx")
    (prefix / "nginx.conf").write_text(NGINX_CONFIGURATION.format(address=address))
    group.start(
        "nginx",
        [program, "-p", prefix, "-c", "nginx.conf", "-e", "stderr"],
        unprivileged=True,
        stop_signal=signal.SIGTERM,
    )
    return Endpoint(address, "/bench")


def rsync(group: Group, program: Path) -> Endpoint:
    """A daemon with one module. The endpoint does not speak HTTP."""
    port = free_port()
    files = group.unprivileged_directory("files")
    settings = f"use chroot = no\nreverse lookup = no\n[bench]\npath = {files}\nread only = no\n"
    (group.directory / "rsyncd.conf").write_text(settings)
    flags = f"--daemon --no-detach --address=127.0.0.1 --port={port} --config=rsyncd.conf"
    group.start("rsync", [program, *flags.split()], unprivileged=True)
    group.wait_for(lambda: socket.create_connection(("127.0.0.1", port)).close())
    return Endpoint(f"127.0.0.1:{port}", "/bench")


LAUNCHERS: dict[str, Callable[[Group, Path], Endpoint]] = {
    "haystore": haystore,
    "haystore-postgres": haystore_postgres,
    "haystore-cluster": haystore_cluster,
    "haystore-plaintext-cluster": partial(haystore_cluster, has_tls=False),
    "haystore-encrypted-cluster": partial(haystore_cluster, is_encrypted=True),
    "haystore-cluster-delayed": partial(haystore_cluster, is_delayed=True),
    "haystore-encrypted-cluster-delayed": partial(haystore_cluster, is_encrypted=True, is_delayed=True),
    "haystore-cached-cluster": partial(haystore_cluster, has_read_cache=True),
    "seaweedfs-cluster": seaweedfs_cluster,
    "minio-cluster": partial(minio, nodes=4),
    f"haystore-{MACHINES}-machines": partial(haystore_machines, machines=MACHINES),
    f"haystore-{MORE_MACHINES}-machines": partial(haystore_machines, machines=MORE_MACHINES),
    "haystore-s3-machines": haystore_s3_machines,
    "seaweedfs-s3-machines": seaweedfs_machines,
    "minio-s3-machines": minio_machines,
    "garage-machines": partial(garage.start, hosts=_machine_hosts(MACHINES)),
    "haystore-coded": partial(haystore_cluster, is_coded=True),
    "haystore-plaintext-coded": partial(haystore_cluster, is_coded=True, has_tls=False),
    "seaweedfs-coded": partial(seaweedfs_cluster, is_coded=True),
    "minio-coded": partial(minio, nodes=CODED_SERVERS),
    "seaweedfs": seaweedfs,
    "seaweedfs-public": seaweedfs_public,
    "haystore-s3": haystore_s3,
    "seaweedfs-s3": seaweedfs_s3,
    "minio-s3": minio_s3,
    "nginx": nginx,
    "rsync": rsync,
}
