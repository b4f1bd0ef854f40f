class BenchError(Exception):
    """A failure that is reported to the user without a traceback."""
