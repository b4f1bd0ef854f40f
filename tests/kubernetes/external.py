"""PostgreSQL and MinIO beside the cluster, on its control plane's network."""

import secrets
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cluster.host import CACHE
from cluster.network import CONTROL_PLANE_IP

BUCKET = "cold"
MINIO_ENDPOINT = f"http://{CONTROL_PLANE_IP}:9000"


@contextmanager
def running(argv: list[str | Path], log: Path, **options: object) -> Iterator[None]:
    with log.open("w") as file, subprocess.Popen(argv, stdout=file, stderr=file, **options) as process:
        try:
            yield
        finally:
            process.send_signal(signal.SIGINT)


@contextmanager
def postgresql(logs: Path) -> Iterator[str]:
    """Yields the URL of an empty database."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    with tempfile.TemporaryDirectory() as directory:
        shutil.chown(directory, "nobody")
        options = {"user": "nobody", "cwd": directory}
        subprocess.run([programs / "initdb", "-N", "-U", "hay", directory], check=True, capture_output=True, **options)
        Path(directory, "pg_hba.conf").write_text("host all hay 10.0.0.0/8 trust\n")
        argv = [programs / "postgres", "-D", directory, "-k", directory, "-h", CONTROL_PLANE_IP]
        with running(argv, logs / "postgresql.log", **options):
            yield f"postgres://hay@{CONTROL_PLANE_IP}/postgres"


@contextmanager
def minio(logs: Path) -> Iterator[dict[str, str]]:
    """Yields the credentials of a server with the empty bucket `BUCKET`."""
    password = secrets.token_hex(16)
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "data", BUCKET).mkdir(parents=True)
        environment = {"HOME": directory, "MINIO_ROOT_USER": "haystore", "MINIO_ROOT_PASSWORD": password}
        environment |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_CI_CD": "on"}
        argv = [CACHE / "minio/bin/minio", "server", "--address", f"{CONTROL_PLANE_IP}:9000", f"{directory}/data"]
        with running(argv, logs / "minio.log", env=environment):
            yield {"AWS_ACCESS_KEY_ID": "haystore", "AWS_SECRET_ACCESS_KEY": password}
