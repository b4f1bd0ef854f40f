"""Finds the servers and the token by the rules of `hay` (clients/http/src/config.rs)."""

import os
import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from urllib3.util import Url, parse_url

from .errors import ConfigError

LocalPath = str | os.PathLike[str]

DEFAULT_CREDENTIALS = Path("data/credentials.toml")
CREDENTIALS_BYTES_MAX = 64 << 10
TOKEN = re.compile(r"[!-~]+")


@dataclass(frozen=True)
class Renewal:
    """The `[sso]` table of a profile. The times are Unix times by this machine's clock."""

    subject: str
    ticket: str | None = field(repr=False)
    due_ms: int
    expires_ms: int


@dataclass(frozen=True)
class Origin:
    """The file that a token came from. A later token in it is used only if it still lists `servers`."""

    path: Path
    kind: Literal["named", "default", "profile"]
    servers: frozenset[str]


@dataclass(frozen=True)
class Target:
    servers: list[str]
    token: str = field(repr=False)
    ca_file: LocalPath | None
    renewal: Renewal | None = None
    origin: Origin | None = None
    # PEM, from the credentials file itself.
    ca_certificates: str | None = field(default=None, repr=False)

    def __post_init__(self) -> None:
        if not TOKEN.fullmatch(self.token):
            raise ConfigError("the token is empty or contains invalid characters")


def resolve(
    server: str | None,
    token: str | None,
    credentials: LocalPath | None,
    profile: str | None,
    ca_file: LocalPath | None,
) -> Target:
    # An empty argument is usually an unset variable. Ignoring it would select another identity.
    if "" in (server, token, credentials, profile):
        raise ConfigError("server, token, credentials and profile must not be empty; pass None to omit one")
    if not profile and not credentials:
        server = server or os.environ.get("HAY_SERVER")
        token = token or os.environ.get("HAY_TOKEN")
        credentials = os.environ.get("HAY_CREDENTIALS")
        profile = os.environ.get("HAY_PROFILE")
    ca_file = ca_file or os.environ.get("HAY_CA_FILE")
    ca_file = ca_file and os.path.abspath(ca_file)
    servers = _parse_servers(server) if server else []
    if servers and token:
        return Target(servers, token.strip(), ca_file)

    for path in [Path(credentials)] if credentials else _saved_credentials(profile):
        saved = read_credentials(path)
        # Unless its file was named, a token goes only to its own servers, so a typo cannot leak it.
        if not credentials and not set(servers) <= set(saved.servers):
            continue
        servers = servers or saved.servers
        ca_file = ca_file or saved.ca_file
        if token:
            return Target(servers, token.strip(), ca_file, ca_certificates=saved.ca_certificates)
        origin = Origin(
            path.absolute(),
            "named" if credentials else "default" if path == _local_credentials() else "profile",
            frozenset(servers if set(servers) <= set(saved.servers) else saved.servers),
        )
        return Target(servers, saved.token, ca_file, saved.renewal, origin, saved.ca_certificates)
    raise ConfigError(
        f"{f'no token for {server}' if server else 'no server and token configured'}: run `hay login URL`, "
        'set HAY_SERVER and HAY_TOKEN, or pass credentials="DIR/credentials.toml"'
    )


def _local_credentials() -> Path:
    """The file that a `hay server` with the same environment writes."""
    directory = os.environ.get("HAY_DIR")
    return Path(directory, DEFAULT_CREDENTIALS.name) if directory else DEFAULT_CREDENTIALS


def _saved_credentials(profile: str | None) -> list[Path]:
    base = Path(os.environ.get("XDG_CONFIG_HOME", ""))
    directory = (base if base.is_absolute() else Path(os.path.expanduser("~/.config"))) / "hay"
    current = directory / "current"
    name = profile or (current.read_text().strip() if os.path.exists(current) else "default")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}", name):
        raise ConfigError("the profile name is invalid; see `hay profile list`")
    path = directory / "profiles" / f"{name}.toml"
    if not profile:
        return [file for file in (_local_credentials(), path) if os.path.exists(file)]
    if not path.exists():
        raise ConfigError(f"there is no profile {name}: create it with `hay login URL --profile {name}`")
    return [path]


def read_fields(path: Path) -> dict[str, Any]:
    try:
        with path.open("rb") as file:
            mode, text = os.fstat(file.fileno()).st_mode, file.read(CREDENTIALS_BYTES_MAX)
    except OSError as error:
        raise ConfigError(f"cannot read the credentials file {path}: {error.strerror}") from None
    if os.name == "posix" and mode & 0o077:
        raise ConfigError(f"the credentials file {path} is accessible to other users: run `chmod 600 {path}`")
    try:
        return tomllib.loads(text.decode("utf-8-sig"))
    except ValueError:
        return {}  # The parser's message could quote the token.


def read_credentials(path: Path) -> Target:
    fields = read_fields(path)
    server, token = fields.get("server"), fields.get("token")
    if not isinstance(server, str) or not isinstance(token, str):
        raise ConfigError(f'the credentials file {path} needs two lines, server = "http://…" and token = "…"')
    # The file may come from another machine without its CA, and the system's CAs may suffice.
    ca_file = path.absolute().parent / str(fields.get("ca_file", ""))
    renewal = _parse_renewal(path, fields["sso"]) if "sso" in fields else None
    return Target(
        _parse_servers(server),
        token.strip(),
        ca_file if os.path.isfile(ca_file) else None,
        renewal,
        ca_certificates=str(fields.get("ca_certificates", "")) or None,
    )


def _parse_renewal(path: Path, table: Any) -> Renewal:
    match table:
        case {"subject": str(subject), "due_ms": int(due_ms), "expires_ms": int(expires_ms)}:
            ticket = table.get("ticket")
            if ticket is None or (isinstance(ticket, str) and TOKEN.fullmatch(ticket)):
                return Renewal(subject, ticket, due_ms, expires_ms)
    raise ConfigError(f"the [sso] table of {path} is invalid; run `hay login --sso`")


def _parse_servers(addresses: str) -> list[str]:
    servers = []
    for address in addresses.split(","):
        try:
            url = parse_url(address.strip())
        except ValueError:
            url = Url()
        if url.scheme not in ("http", "https") or not url.host or re.search("[?#]", address):
            # The address is not quoted, because it could be a misplaced token.
            raise ConfigError("the server address is invalid: use http://HOST:PORT or https://HOST:PORT")
        servers.append(url.url.rstrip("/"))
    return servers
