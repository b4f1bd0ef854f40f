"""The service's own database: customers, their sessions, offered shares and received events."""

import hashlib
import hmac
import secrets
import sqlite3
import time
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

SESSION_S = 12 * 60 * 60

SCHEMA = """
CREATE TABLE IF NOT EXISTS accounts (name TEXT PRIMARY KEY, tenant TEXT UNIQUE, key TEXT, salt BLOB, hash BLOB);
CREATE TABLE IF NOT EXISTS sessions (hash BLOB PRIMARY KEY, name TEXT, expires REAL);
CREATE TABLE IF NOT EXISTS offers (id TEXT PRIMARY KEY, recipient TEXT, sender TEXT, file TEXT, reference TEXT);
CREATE TABLE IF NOT EXISTS events (id TEXT PRIMARY KEY, tenant TEXT, time TEXT, name TEXT, path TEXT);
"""


@dataclass(frozen=True)
class Account:
    name: str
    tenant: str
    key: str = field(repr=False)


class Database:
    def __init__(self, path: Path) -> None:
        # The file holds the tenants' keys.
        path.touch(mode=0o600)
        self._path = path
        with closing(sqlite3.connect(path)) as connection:
            connection.executescript(SCHEMA)

    def query(self, statement: str, *values: object) -> list[dict[str, Any]]:
        with closing(sqlite3.connect(self._path, autocommit=True)) as connection:
            connection.row_factory = sqlite3.Row
            return [dict(row) for row in connection.execute(statement, values)]

    def add(self, account: Account, password: str) -> None:
        salt = secrets.token_bytes(16)
        values = (account.name, account.tenant, account.key, salt, _password_hash(password, salt))
        self.query("INSERT INTO accounts VALUES (?, ?, ?, ?, ?)", *values)

    def find(self, name: str) -> Account | None:
        rows = self.query("SELECT name, tenant, key FROM accounts WHERE name = ?", name)
        return Account(**rows[0]) if rows else None

    def start_session(self, name: str, password: str) -> str | None:
        """Returns the secret of a new session, if the password is right."""
        rows = self.query("SELECT salt, hash FROM accounts WHERE name = ?", name)
        if not rows or not hmac.compare_digest(rows[0]["hash"], _password_hash(password, rows[0]["salt"])):
            return None
        session, now = secrets.token_urlsafe(32), time.time()
        self.query("DELETE FROM sessions WHERE expires <= ?", now)
        self.query("INSERT INTO sessions VALUES (?, ?, ?)", _session_hash(session), name, now + SESSION_S)
        return session

    def end_session(self, session: str) -> None:
        self.query("DELETE FROM sessions WHERE hash = ?", _session_hash(session))

    def signed_in(self, session: str) -> Account | None:
        statement = "SELECT name FROM sessions WHERE hash = ? AND expires > ?"
        rows = self.query(statement, _session_hash(session), time.time())
        return self.find(rows[0]["name"]) if rows else None


def _password_hash(password: str, salt: bytes) -> bytes:
    return hashlib.scrypt(password.encode(), salt=salt, n=2**14, r=8, p=5)


def _session_hash(session: str) -> bytes:
    return hashlib.sha256(session.encode()).digest()
