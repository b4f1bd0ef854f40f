"""What the service does with Haystore. Each customer is a tenant."""

import calendar
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from itertools import islice
from typing import Any

import haystore
from accounts import Account, Database
from haystore.models import Usage

FOLDER = "/files/"
FILES_SHOWN = 1000
PRICE_OF_GB_MONTH = Decimal("0.02")
PRICE_OF_GB_SENT = Decimal("0.05")
PRICE_OF_MILLION_REQUESTS = Decimal("0.40")


class Refused(Exception):
    """The message is for the customer."""


@dataclass(frozen=True)
class Service:
    database: Database
    server: str
    provisioner: haystore.Client

    def sign_up(self, name: str, password: str) -> None:
        if not re.fullmatch("[a-z][a-z0-9]{2,31}", name) or len(password) < 12:
            raise Refused("Use 3 to 32 lowercase letters or digits, and a password of 12 characters or more.")
        if self.database.find(name):
            raise Refused("This name is taken.")
        # Tenant names are shared by the whole cluster, so customers do not choose them.
        tenant = self.provisioner.create_tenant(f"customer-{secrets.token_hex(8)}")["tenant"]
        try:
            self.provisioner.set_quota(tenant, hard_bytes="10GB", soft_bytes="8GB", hard_objects=100_000)
            account = Account(name, tenant, self.provisioner.create_key(tenant, "backend", "write")["token"])
            with self._storage(account) as storage:
                storage.mkdir(FOLDER)
            self.database.add(account, password)
        except Exception:
            self.provisioner.delete_tenant(tenant)
            raise

    def overview(self, account: Account) -> dict[str, Any]:
        with self._storage(account) as storage:
            files = [entry["name"] for entry in islice(storage.list(FOLDER), FILES_SHOWN)]
        offers = "SELECT id, sender, file FROM offers WHERE recipient = ?"
        events = "SELECT time, name, path FROM events WHERE tenant = ? ORDER BY rowid DESC LIMIT 20"
        return {
            "name": account.name,
            "files": files,
            "offers": self.database.query(offers, account.name),
            "events": self.database.query(events, account.tenant),
        }

    def upload_token(self, account: Account, file: str) -> dict[str, str]:
        """The token can create this one file. It cannot read, replace or delete anything."""
        with self._storage(account) as storage:
            narrow = storage.create_narrow_token(_path(file), "create", max_size="5GB", expires_in=900)
        return {"token": narrow["token"], "path": narrow["path"]}

    def download_path(self, account: Account, file: str) -> str:
        with self._storage(account) as storage:
            return str(storage.request("POST", "presign", {"path": _path(file), "expires_in": 300})["url"])

    def share(self, account: Account, file: str, to: str) -> None:
        """Only offers the file, because an import uses the recipient's quota."""
        recipient = self.database.find(to)
        if not recipient:
            raise Refused("No customer has this name.")
        expiry = datetime.now(UTC) + timedelta(days=7)
        with self._storage(account) as storage:
            reference = storage.create_share(_path(file), expiry, [f"tenant:{recipient.tenant}"])
        offer = (reference.id, to, account.name, file, str(reference))
        self.database.query("INSERT INTO offers VALUES (?, ?, ?, ?, ?)", *offer)

    def answer_offer(self, account: Account, offer_id: str, *, accept: bool) -> None:
        find = "SELECT file, reference FROM offers WHERE id = ? AND recipient = ?"
        offers = self.database.query(find, offer_id, account.name)
        if not offers:
            raise Refused("This offer does not exist.")
        if accept:
            with self._storage(account) as storage:
                storage.import_shared(offers[0]["reference"], _path(offers[0]["file"]))
        self.database.query("DELETE FROM offers WHERE id = ?", offer_id)

    def record(self, event: haystore.events.Event) -> None:
        """An event can arrive twice, and can be about a tenant that is no customer."""
        details = event["haystore"]
        insert = "INSERT OR IGNORE INTO events SELECT ?, tenant, ?, ?, ? FROM accounts WHERE tenant = ?"
        values = (details["eventId"], event["eventTime"], event["eventName"], details["path"])
        self.database.query(insert, *values, details["tenantId"])

    def invoices(self, year: int, month: int) -> Iterator[dict[str, object]]:
        days = calendar.monthrange(year, month)[1]
        names = {
            row["tenant"]: row["name"] for row in self.database.query("SELECT tenant, name FROM accounts")
        }
        for usage in self.provisioner.export_usage(date(year, month, 1), date(year, month, days)):
            if name := names.get(usage["tenant"]):
                yield {"customer": name, **_invoice(usage["total"], hours=days * 24)}

    def _storage(self, account: Account) -> haystore.Client:
        return haystore.Client(self.server, account.key)


def _path(file: str) -> str:
    if "/" in file or file in ("", ".", ".."):
        raise Refused("This is not a file's name.")
    return FOLDER + file


def _invoice(total: Usage, hours: int) -> dict[str, object]:
    byte_hours, sent_bytes, requests = total["charged_byte_hours"], total["sent_bytes"], total["requests"]
    amount = (
        PRICE_OF_GB_MONTH * byte_hours / hours / 10**9
        + PRICE_OF_GB_SENT * sent_bytes / 10**9
        + PRICE_OF_MILLION_REQUESTS * requests / 10**6
    )
    return {
        "byte_hours": byte_hours,
        "sent_bytes": sent_bytes,
        "requests": requests,
        "amount": f"{amount:.2f}",
    }
