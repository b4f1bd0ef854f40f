"""Detects that a file is being closed because its writer failed.

Text wrappers, compressors, `fsspec.open` and pandas call `close` from their `__exit__` without passing the
exception on. `sys.exception()` alone is no proof of failure: `except StopIteration: file.close()` completes a
file. So the frame that handles the exception is examined too. In doubt, the file is stored.
"""

from dis import opname
from inspect import CO_GENERATOR


def is_aborting(error: BaseException) -> bool:
    """Whether `error`, which is being handled, is a failure that is ending a `with` block or a library's call."""
    if isinstance(error, GeneratorExit) or (isinstance(error, SystemExit) and error.code in (None, 0)):
        return False
    frame = error.__traceback__.tb_frame if error.__traceback__ else None
    while frame:
        module = str(frame.f_globals.get("__name__"))
        is_in_exit = opname[frame.f_code.co_code[frame.f_lasti]] == "WITH_EXCEPT_START"
        # Some of pandas' writers, such as `to_excel`, close their file in a `finally` clause.
        # `fsspec.open` closes it if a text wrapper or a compressor fails to start.
        if is_in_exit or module.startswith("pandas.io.") or module == "fsspec.core":
            return True
        # `contextmanager` throws the exception of a `with` block into a generator.
        if module != "contextlib" and not frame.f_code.co_flags & CO_GENERATOR:
            return False
        frame = frame.f_back
    return False
