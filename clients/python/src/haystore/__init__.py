"""Client for the Haystore file store. Installing it also registers `hay://` with fsspec."""

from . import errors, events, models
from .client import Client
from .errors import HaystoreError

__all__ = ["Client", "HaystoreError", "errors", "events", "models"]
