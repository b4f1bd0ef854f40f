class ToolError(Exception):
    """The check could not run, so nothing is known about compatibility."""
